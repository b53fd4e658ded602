package ops

import (
	"bytes"
	"encoding/json/jsontext"
	"io"
	"os"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/show"
)

// A redactor removes secrets from everything that goes into a bundle. It recognizes a secret in three
// ways: by its value if nomadops knows it, by the name of its field, or by its form, as for a JSON Web
// Token. The same rules apply to JSON documents and to logs.
type redactor struct {
	known []string
}

// newRedactor returns a redactor that knows the ACL token, the password, the gossip keys and any other secrets.
func newRedactor(token string, keys *nomad.Keyring, others ...string) redactor {
	_, password, _ := strings.Cut(os.Getenv("NOMAD_HTTP_AUTH"), ":")
	known := append([]string{token, os.Getenv("NOMAD_TOKEN"), password}, others...)
	if keys != nil {
		for key := range keys.Keys {
			known = append(known, key.Reveal())
		}
	}
	return redactor{slices.DeleteFunc(known, func(secret string) bool { return secret == "" })}
}

// taskFields lists the log fields in which client agents record the command line of a task or of alloc
// exec, and the labels of a container. They can contain secrets, because Nomad logs them after it has
// substituted the task's variables.
const taskFields = "driver_cfg command args labels"

// The value of a field is treated as a secret if the field's name contains one of secretWords, or ends
// with one of secretSuffixes. secretNames is the regular expression for both rules.
var (
	secretWords    = show.SecretWords
	secretSuffixes = append(strings.Fields(taskFields+" env leaderacl"), show.SecretSuffixes...)
	secretNames    = show.SecretNames(secretSuffixes)
)

// mayHaveSecretName is a quick test of whether a lower-case text can contain the name of a secret. It
// spares most texts the regular expressions, which are a hundred times slower.
func mayHaveSecretName(lower string) bool {
	return containsAny(lower, secretWords) || containsAny(lower, secretSuffixes)
}

func containsAny(text string, words []string) bool {
	return slices.ContainsFunc(words, func(word string) bool { return strings.Contains(text, word) })
}

// These expressions match a string in double quotes, and a string whose quotes are escaped because it
// is inside another quoted string.
const (
	quoted  = `"(?:[^"\\]|\\.)*"`
	escaped = `\\+".*?\\+"`
)

var (
	secretName = regexp.MustCompile(secretNames + `$`)

	// secretField matches the name of a secret together with its value, as in token=…, args=["…"],
	// password = "…", "secret_id":"…" and {Password:…}.
	secretField = regexp.MustCompile(`(` + secretNames + `(?:=|[ \t]+=+[ \t]*|\\*["']\s*:\s*|:))(` + quoted + `|` + escaped + `|'[^']*'|\[(?:` + quoted + `|[^\]"])*\]|[^\s,;&}\]]+)`)

	// secretAssignment matches the name of a secret, an equals sign, and everything up to the next
	// white space. Unlike secretField, it does not stop at punctuation, which a password can contain.
	secretAssignment = regexp.MustCompile(`(` + secretNames + `=)(\S+)`)

	// spacedAssignment is like secretAssignment, for an equals sign with a space on either side.
	spacedAssignment = regexp.MustCompile(`(` + secretNames + `(?:[ \t]+=+[ \t]*|=[ \t]+))(` + quoted + `|` + escaped + `|'[^']*'|\S+)`)

	// nextField matches a word that begins a field, unlike a value in Base64 that ends with padding.
	nextField = regexp.MustCompile(`^[\w.@-]+=[^=]`)

	// urlQuery matches a word that contains a question mark, which may be a URL with a query.
	urlQuery = regexp.MustCompile(`([^\s"'=?]*)\?((?:[^\s"'\\]|\\[^"])+)`)

	// login matches user:password@host in an address that has no scheme.
	login = regexp.MustCompile(`[\w.%+-]+:[^\s"'/:<][^\s"'<]*@([\w.\[-]+)`)
)

// taskField matches one of taskFields with its value. Nomad's logger does not escape backslashes, so a
// quote or a bracket inside a command line looks like the end of the value. The match therefore extends
// to the last quote or bracket in the text, or to the end if the text was truncated.
var taskField = regexp.MustCompile(`(?s)(\b(?:` + strings.ReplaceAll(taskFields, " ", "|") + `)=)(?:\\*".*"|\[.*\]|(?:\\*"|\[).*|[^\s&"']+)`)

// scriptArguments matches the arguments of a template's change_script in a task event. They are not
// quoted and can span several lines, so only the words that Nomad puts after them mark their end.
var scriptArguments = regexp.MustCompile(`(?s)(with arguments:? )\[(?:.*\]( on change|\. Exit code)|.*)`)

// A secretForm is a pattern that recognizes a secret by its form. A match is replaced by its first
// group, the redaction mark, and its second group if it has one. To save time, a pattern is only tried
// on a text that contains one of its keywords, in upper or lower case.
type secretForm struct {
	keywords []string
	pattern  *regexp.Regexp
}

// secretForms lists the forms that are redacted before the fields with the name of a secret.
var secretForms = []secretForm{
	{strings.Fields(taskFields), taskField},
	{[]string{"with arguments"}, scriptArguments},
	// Nomad logs the metadata of a Consul service in Go syntax.
	{[]string{"map[string]string{"}, regexp.MustCompile(`(map\[string\]string\{).*`)},
	// The template runner logs its whole configuration, which includes the text of a task's templates.
	{[]string{"final config: "}, regexp.MustCompile(`(final config: ).*`)},
	{[]string{"authorization"}, regexp.MustCompile(`(?i)(authorization\W{1,6}(?:bearer|basic) )[^\s"\\]+`)},
	{[]string{"passw", "-token", "-secret "}, regexp.MustCompile(`(?i)(passw(?:or)?d: |\bx-\w+-token: |-(?:passw(?:or)?d|token|secret) )[^\s"\\]+`)},
	// A JSON Web Token, such as a workload identity, begins with eyJ.
	{[]string{"eyj"}, regexp.MustCompile(`()\beyJ[\w-]+\.[\w-]+\.[\w-]+`)},
	// Vault's service, batch and recovery tokens have these prefixes.
	{[]string{"hvs.", "hvb.", "hvr."}, regexp.MustCompile(`()\bhv[sbr]\.[\w-]{20,}`)},
	{[]string{"private key-----"}, regexp.MustCompile(`(?s)(PRIVATE KEY-----).+`)},
}

// lateForms lists the forms that are redacted after the fields with the name of a secret, because
// they could otherwise remove such a name and leave its value. Their closing quotes are optional,
// because a quote may have been redacted together with a value.
var lateForms = []secretForm{
	// If a URL's password contains /, ? or #, Go takes its beginning for a port. The error quotes
	// that port, and also the URL, which can be cut off before the @.
	{[]string{"invalid port "}, regexp.MustCompile(`(parse \\*"[^\s/]*//)\S*?((?:\\*":)? invalid port )`)},
	{[]string{"invalid port "}, regexp.MustCompile(`(invalid port \\*":).*?((?:\\*")? after host|$)`)},
	// A task fails with this error if its arguments were written into its command.
	{[]string{"could not be found"}, regexp.MustCompile(`(binary \\*"(?:[^\s"]*|\\+"\S[^"]*") ).+?((?:\\*")? could not be found|$)`)},
	// At the level trace, the template runner logs each value that it reads from Consul's KV store.
	{[]string{"kv.block(", "kv.get("}, regexp.MustCompile(`(kv\.(?:block|get)\(.*? returned )\\*".*`)},
	// This service tag gives Traefik a list of users with the hashes of their passwords.
	{[]string{"basicauth.users="}, regexp.MustCompile(`(?i)(basicauth\.users=(?:\\*")?)(?:[^\s"]+, +)*[^\s"]+`)},
}

// userInfo matches the user and password in a URL. A user alone also counts, because it can be a token.
// The password may contain / and @, which people often forget to escape.
var userInfo = regexp.MustCompile(`://(?:[^\s"/:]*:[^\s"]*|[^\s"/]+)@`)

// text replaces each secret in a text with the redaction mark.
func (r redactor) text(text string) string {
	if r.mayHaveKnown(text) {
		text = show.Redact(text, r.known...)
	}
	if strings.Contains(text, "@") {
		text = userInfo.ReplaceAllString(text, "://"+show.Mark+"@")
		text = replaceSubmatches(login, text, func(match []string) string {
			// A container image such as redis:7@sha256:… only looks like a login.
			if match[1] == "sha256" {
				return match[0]
			}
			return show.Mark + "@" + match[1]
		})
	}
	if strings.Contains(text, "?") {
		text = replaceSubmatches(urlQuery, text, func(match []string) string {
			isURL := strings.Contains(match[1], "://") || strings.Contains(match[2], "=")
			// The query of a request to Nomad's API is kept, because it helps with debugging and any
			// secret in it is recognized by its name.
			if !isURL || strings.HasPrefix(match[1], "/v1/") {
				return match[0]
			}
			return match[1] + "?" + show.Mark
		})
	}
	lower := strings.ToLower(text)
	hasSecretName := mayHaveSecretName(lower)
	text = redactForms(secretForms, text, lower)
	if hasSecretName {
		text = redactFields(text)
	}
	text = redactExecCommands(text)
	text = redactForms(lateForms, text, lower)
	if hasSecretName {
		text = redactAssignments(redactSpacedAssignments(text))
	}
	return text
}

// redactForms applies each form to text if one of its keywords is in lower, the text in lower case.
func redactForms(forms []secretForm, text, lower string) string {
	for _, form := range forms {
		if containsAny(lower, form.keywords) {
			text = form.pattern.ReplaceAllString(text, "${1}"+show.Mark+"${2}")
		}
	}
	return text
}

// redactFields hides the value of each field that has the name of a secret.
func redactFields(text string) string {
	return replaceSubmatches(secretField, text, func(match []string) string {
		isSourceLine := strings.HasSuffix(match[1], ".go:")
		if isSourceLine || show.IsHarmless(strings.Trim(match[2], `"'\`)) {
			return match[0]
		}
		return match[1] + show.Mark
	})
}

// redactSpacedAssignments hides a value as in "password= ab", and what redactFields has left of one as
// in "password = ab&cd".
func redactSpacedAssignments(text string) string {
	if !containsAny(text, []string{" =", "= ", "\t=", "=\t"}) {
		return text
	}
	return replaceSubmatches(spacedAssignment, text, func(match []string) string {
		value := strings.Trim(match[2], `"'\,;}]`)
		// A log can have a field with an empty value, as in "token= count=1".
		isEmpty := nextField.MatchString(match[2])
		if isEmpty || value == show.Mark || show.IsHarmless(value) {
			return match[0]
		}
		return match[1] + show.Mark
	})
}

// redactAssignments hides what redactFields has left of a value such as password=ab&cd. It must run
// afterwards, because in token=a,password="b c" it would hide the second name but not all of its
// value. To save time, it tries the pattern only on words that can contain the name of a secret.
func redactAssignments(text string) string {
	words := strings.Split(text, " ")
	for i, word := range words {
		if !strings.Contains(word, "=") || !mayHaveSecretName(strings.ToLower(word)) {
			continue
		}
		words[i] = replaceSubmatches(secretAssignment, word, func(match []string) string {
			value := strings.Trim(match[2], `"'\`)
			if value == show.Mark || show.IsHarmless(value) {
				return match[0]
			}
			return match[1] + show.Mark
		})
	}
	return strings.Join(words, " ")
}

// mayHaveKnown is a quick test of whether a text can contain a known secret. It looks only for the
// leading letters and digits of each secret, because JSON and URLs do not escape those.
func (r redactor) mayHaveKnown(text string) bool {
	return slices.ContainsFunc(r.known, func(secret string) bool {
		beginning := secret[:min(len(secret), 7)]
		if i := strings.IndexFunc(beginning, mayBeEscaped); i >= 0 {
			beginning = beginning[:i]
		}
		return strings.Contains(text, beginning)
	})
}

func mayBeEscaped(r rune) bool {
	return r > unicode.MaxASCII || !unicode.IsLetter(r) && !unicode.IsDigit(r)
}

// replaceSubmatches is like Regexp.ReplaceAllStringFunc, but passes the submatches to the function.
func replaceSubmatches(pattern *regexp.Regexp, text string, by func(match []string) string) string {
	var b strings.Builder
	end := 0
	for _, at := range pattern.FindAllStringSubmatchIndex(text, -1) {
		match := make([]string, len(at)/2)
		for i := range match {
			match[i] = text[at[2*i]:at[2*i+1]]
		}
		b.WriteString(text[end:at[0]] + by(match))
		end = at[1]
	}
	return b.String() + text[end:]
}

// value redacts the value of a field: entirely if the name suggests a secret, and otherwise like text.
func (r redactor) value(name, value string) string {
	if mayHaveSecretName(strings.ToLower(name)) && secretName.MatchString(name) && !show.IsHarmless(value) {
		return show.Mark
	}
	return r.text(value)
}

// metricLabels lists the labels that Nomad and its libraries give to metrics. Any other label can be
// the metadata of a job, which include_alloc_metadata_in_metrics adds.
var metricLabels = strings.Fields(`alloc_id cpu datacenter device disk dispatch_id eval_id eval_type followup_eval_id
	hook_name host identity job namespace node_class node_id node_pool node_scheduling_eligibility node_state
	node_status op parent_id peer_id periodic_id quota_name region rpcType task task_group triggered_by`)

// isUserDefined reports whether the member name of the object outer is metadata, an environment
// variable, or a label that is not Nomad's own.
func isUserDefined(outer, name string) bool {
	return outer == "Meta" || outer == "Env" || outer == "Labels" && !slices.Contains(metricLabels, name)
}

// json redacts a JSON document, and returns it without indentation. Metadata, environment variables
// and labels can contain anything, so only their names are kept.
func (r redactor) json(document []byte) ([]byte, error) {
	var b bytes.Buffer
	options := []jsontext.Options{jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true)}
	decoder := jsontext.NewDecoder(bytes.NewBuffer(document), options...)
	encoder := jsontext.NewEncoder(&b, options...)
	type member struct {
		name string

		// isAboutTasks is set for the member TaskStates, and for all members inside it.
		isAboutTasks bool
	}
	// members is the stack of the object members that enclose the current token. An array adds nothing
	// to the stack, so its elements are treated like a value of the member that holds the array.
	members := []member{{}, {}}
	for {
		kind, length := decoder.StackIndex(decoder.StackDepth())
		token, err := decoder.ReadToken()
		if err == io.EOF {
			return b.Bytes(), nil
		} else if err != nil {
			return nil, err
		}
		outer := members[len(members)-2]
		inner := &members[len(members)-1]
		switch {
		case token.Kind() == '{':
			members = append(members, member{})
		case token.Kind() == '}':
			members = members[:len(members)-1]
		case token.Kind() != '"':
		case kind == '{' && length%2 == 0:
			inner.name = token.String()
			inner.isAboutTasks = outer.isAboutTasks || inner.name == "TaskStates"
			token = jsontext.String(r.text(inner.name))
		case isUserDefined(outer.name, inner.name) && !show.IsHarmless(token.String()):
			token = jsontext.String(show.Mark)
		case inner.isAboutTasks:
			token = jsontext.String(r.taskValue(inner.name, token.String()))
		default:
			token = jsontext.String(r.value(inner.name, token.String()))
		}
		if err := encoder.WriteToken(token); err != nil {
			return nil, err
		}
	}
}
