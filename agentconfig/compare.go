package agentconfig

import (
	"encoding"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/nomad-go/nomad/internal/show"
	"github.com/nomad-go/nomad/secret"
)

// comparison compares the configurations of several agents.
type comparison struct {
	versions []string // of the agents
	isMixed  bool     // there are different versions
	noClient bool     // no agent is a client
	found    map[string]func()
	report   func(path string, values []reflect.Value, groups [][]int)
}

// node is a value in the configuration of an agent, and what the agent sent for it.
type node struct {
	value  reflect.Value // zero if it is not set
	sent   any           // JSON; nil if that is unknown
	isSent bool
}

// compare calls report for each value that differs, in the order of the paths. values has that of each configuration, and the zero
// reflect.Value for one that is not set. groups has the indexes of those that have the same one.
func compare(configs []*Config, report func(path string, values []reflect.Value, groups [][]int)) {
	c := comparison{noClient: true, report: report, found: map[string]func(){}}
	nodes := make([]node, len(configs))
	for i, config := range configs {
		if config == nil {
			config = new(Config)
		}
		nodes[i] = node{value: reflect.ValueOf(*config), isSent: true}
		c.versions = append(c.versions, config.Version.String())
		c.isMixed = c.isMixed || c.versions[i] != c.versions[0]
		c.noClient = c.noClient && !config.Client.Enabled
	}
	for i, config := range configs {
		if config != nil {
			nodes[i].sent = config.sent()
		}
	}
	c.compare(nodes, "")
	for _, path := range slices.Sorted(maps.Keys(c.found)) {
		c.found[path]()
	}
}

// sentBy decodes a configuration. Up to Nomad 1.6, agents sent one Consul and one Vault in place of lists.
func sentBy(raw string) any {
	var sent map[string]any
	if json.Unmarshal([]byte(raw), &sent) != nil {
		return nil
	}
	for one, list := range map[string]string{"Consul": "Consuls", "Vault": "Vaults"} {
		if sent[list] == nil && sent[one] != nil {
			sent[list] = []any{sent[one]}
		}
	}
	return sent
}

// compare compares the values at a path.
func (c *comparison) compare(nodes []node, path string) {
	var t reflect.Type
	isSet := 0
	for i := range nodes {
		if v := nodes[i].value; v.IsValid() && v.Kind() == reflect.Pointer {
			nodes[i].value = v.Elem()
		}
		if nodes[i].value.IsValid() {
			t = nodes[i].value.Type()
			isSet++
		}
	}
	isList := t != nil && t.Kind() == reflect.Slice && isBlock(t.Elem())
	switch {
	case t == nil:
	case isBlock(t):
		before := len(c.found)
		c.compareFields(nodes, t, path)
		if isSet < len(nodes) && len(c.found) == before { // an empty block, or none
			c.compareValues(nodes, path)
		}
	case isList:
		c.compareLists(nodes, path)
	case t.Kind() == reflect.Map:
		keys := map[string]bool{}
		for _, n := range nodes {
			if n.value.IsValid() {
				for _, key := range n.value.MapKeys() {
					keys[key.String()] = true
				}
			}
		}
		for key := range keys {
			c.compare(children(nodes, func(n node) node {
				if !n.value.IsValid() {
					return n
				}
				return node{value: n.value.MapIndex(reflect.ValueOf(key)), isSent: n.isSent}
			}), fmt.Sprintf("%s[%s]", path, key))
		}
	default:
		c.compareValues(nodes, path)
	}
}

// compareFields compares the fields of blocks. One that is not set is compared as an empty one.
func (c *comparison) compareFields(nodes []node, t reflect.Type, path string) {
	for i := range t.NumField() {
		field := t.Field(i)
		if !field.IsExported() {
			continue
		}
		c.compare(children(nodes, func(n node) node {
			child := node{value: reflect.Zero(field.Type), isSent: n.isSent}
			if n.value.IsValid() {
				child.value = n.value.Field(i)
			}
			if sent, isObject := n.sent.(map[string]any); isObject {
				child.sent, child.isSent = sent[field.Name]
				child.isSent = child.isSent || !c.isMixed
			}
			child.value = valueToCompare(child, field.Tag)
			return child
		}), strings.TrimPrefix(path+"."+field.Name, "."))
	}
}

// valueToCompare returns the value of a field that has a tag. A duration that agents send as text is
// zero both for "0s" and if it is not set, so that is decided by what was sent.
func valueToCompare(field node, tag reflect.StructTag) reflect.Value {
	switch wire := tag.Get("wire"); {
	case wire == "free":
		return asFreeText(field.value)
	case wire != "text" || field.value.Kind() == reflect.Pointer || !field.value.IsZero():
		return field.value
	case isZeroDuration(field.sent):
		return reflect.ValueOf(new(time.Duration))
	}
	return reflect.Value{}
}

// compareLists compares lists of blocks. The elements have no order if they have names: agents list their plugins in any order.
func (c *comparison) compareLists(nodes []node, path string) {
	longest, names := 0, []string{} // of all elements; nil if they are compared by position
	for _, n := range nodes {
		longest = max(longest, length(n.value))
		own := namesOf(n.value)
		if len(own) < length(n.value) {
			names = nil
		}
		for _, name := range own {
			if names != nil && !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	for i := range max(longest, len(names)) {
		c.compare(children(nodes, func(n node) node {
			at := i
			if names != nil {
				at = slices.Index(namesOf(n.value), names[i])
			}
			element := node{isSent: n.isSent}
			if at >= 0 && at < length(n.value) {
				element.value = n.value.Index(at)
			}
			if list, _ := n.sent.([]any); at >= 0 && at < len(list) {
				element.sent = list[at]
			}
			return element
		}), fmt.Sprintf("%s[%d]", path, i))
	}
}

// namesOf returns the names of the blocks in a list, or nil if one has none, or two have the same.
func namesOf(list reflect.Value) []string {
	var names []string
	for i := range length(list) {
		name := reflect.Indirect(list.Index(i)).FieldByName("Name")
		if !name.IsValid() || name.Kind() != reflect.String || name.String() == "" || slices.Contains(names, name.String()) {
			return nil
		}
		names = append(names, name.String())
	}
	return names
}

func children(nodes []node, child func(node) node) []node {
	list := make([]node, len(nodes))
	for i, n := range nodes {
		list[i] = child(n)
	}
	return list
}

// compareValues notes a difference if not all values are the same. Agents send all settings that their version has.
func (c *comparison) compareValues(nodes []node, path string) {
	if c.isMixed && (path == "Version.Revision" || path == "Version.BuildDate" || c.noClient && strings.HasPrefix(path, "Client.")) {
		return
	}
	has := map[string]bool{} // by version
	values := make([]reflect.Value, len(nodes))
	for i, n := range nodes {
		has[c.versions[i]] = has[c.versions[i]] || n.isSent
		values[i] = n.value
	}
	var groups [][]int
	for i, v := range values {
		if !has[c.versions[i]] {
			continue
		}
		g := slices.IndexFunc(groups, func(group []int) bool { return c.isSame(path, v, values[group[0]]) })
		if g < 0 {
			g, groups = len(groups), append(groups, nil)
		}
		groups[g] = append(groups[g], i)
	}
	if len(groups) > 1 {
		c.found[path] = func() { c.report(path, values, groups) }
	}
}

// isSame reports whether two values of a setting mean the same, or cannot be compared because one is redacted.
func (c *comparison) isSame(path string, a, b reflect.Value) bool {
	if differInSecrets(a, b) {
		return false
	}
	meaningA, hasA := meaningOf(path, a)
	meaningB, hasB := meaningOf(path, b)
	if hasA && hasB && meaningA == meaningB {
		return true
	}
	if !a.IsValid() || !b.IsValid() {
		return a.IsValid() == b.IsValid()
	}
	if a.Kind() == reflect.Slice && a.Len()+b.Len() == 0 || reflect.DeepEqual(a.Interface(), b.Interface()) {
		return true
	}
	if setting, ok := a.Interface().(Setting); ok {
		return setting.isSameAs(b.Interface().(Setting))
	}
	if list, ok := a.Interface().([]Endpoint); ok && isSameWhenStored(path, list, b.Interface().([]Endpoint)) {
		return true
	}
	plainA, plainB := plain(a), plain(b)
	if strings.Contains(plainA+plainB, show.Mark) {
		return text(a) == text(b)
	}
	if !c.isMixed {
		return false
	}
	const here, loopback = "localhost", "127.0.0.1" // Versions write the address of Consul on the same machine differently.
	return strings.Replace(plainA, here, loopback, 1) == strings.Replace(plainB, here, loopback, 1)
}

// differInSecrets reports whether two lists differ in what is not printed of them, such as the tags of a go-discover expression.
func differInSecrets(a, b reflect.Value) bool {
	secretsA, secretsB := secretsIn(a), secretsIn(b)
	isRedacted := strings.Contains(strings.Join(slices.Concat(secretsA, secretsB), " "), show.Mark)
	return !isRedacted && !slices.Equal(secretsA, secretsB)
}

// secretsIn returns the elements of a list that are not printed as they are. Arguments have an order, and addresses have none.
func secretsIn(v reflect.Value) (secrets []string) {
	if !v.IsValid() {
		return nil
	}
	switch list := v.Interface().(type) {
	case []secret.Secret:
		for _, argument := range list {
			secrets = append(secrets, argument.Reveal())
		}
	case []freeText:
		for _, element := range list {
			if strings.Contains(element.String(), show.Mark) {
				secrets = append(secrets, element.text)
			}
		}
		secrets = setOf(secrets)
	case []Endpoint:
		for _, address := range list {
			if strings.Contains(address.String(), show.Mark) {
				secrets = append(secrets, strings.Join(setOf(strings.Fields(address.Reveal())), " "))
			}
		}
		secrets = setOf(secrets)
	}
	return secrets
}

// plain returns a value with its secrets.
func plain(v reflect.Value) string {
	switch value := v.Interface().(type) {
	case secret.Secret:
		return value.Reveal()
	case Endpoint:
		return value.Reveal()
	case freeText:
		return value.text
	}
	return text(v)
}

// length returns the length of a list, or 0 if it is not set.
func length(list reflect.Value) int {
	if !list.IsValid() {
		return 0
	}
	return list.Len()
}

// text returns a value for people, without its secrets.
func text(v reflect.Value) string {
	if !v.IsValid() || v.Kind() == reflect.Slice && v.Len() == 0 {
		return ""
	}
	switch value := v.Interface().(type) {
	case string:
		return value
	case time.Duration:
		return value.String()
	case Setting:
		switches, _ := value.switches()
		b, _ := show.JSON(switches)
		return strings.Trim(string(b), `"`)
	case encoding.TextMarshaler:
		b, _ := value.MarshalText()
		return string(b)
	}
	b, _ := marshal(v)
	return string(b)
}
