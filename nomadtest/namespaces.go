package nomadtest

import (
	"encoding/json"
	"net/http"
	"path"
)

const defaultNamespace = "default"

func (l *eventLog) namespaceNames() []string {
	names := []string{defaultNamespace}
	for _, n := range l.namespaces {
		names = append(names, n.name)
	}
	return names
}

// namespaceDocuments returns the JSON form of each namespace, keyed by name, and the Raft index of
// the latest change to the list.
func (l *eventLog) namespaceDocuments() (documents map[string]any, index int) {
	documents = map[string]any{defaultNamespace: constant("namespace")}
	index = firstIndex
	for _, n := range l.namespaces {
		documents[n.name] = n
		index = int(n.index)
	}
	return documents, index
}

// MarshalJSON encodes n, using the recorded default namespace as a template.
func (n namespace) MarshalJSON() ([]byte, error) {
	var document object
	if err := json.Unmarshal(constant("namespace"), &document); err != nil {
		return nil, err
	}
	document["Name"] = n.name
	document["Description"] = ""
	document["CreateIndex"] = n.index
	document["ModifyIndex"] = n.index
	return json.Marshal(document)
}

func (a *machine) serveNamespaces(r *http.Request) (any, error) {
	documents, index := a.events.namespaceDocuments()
	var items []any
	for _, name := range sortedKeys(documents) {
		items = append(items, documents[name])
	}
	return list(anyToken, index, items...)(a, r)
}

func (a *machine) serveNamespace(r *http.Request) (any, error) {
	documents, index := a.events.namespaceDocuments()
	name := path.Base(r.URL.Path)
	if documents[name] == nil {
		name = ""
	}
	return namedObject(name, documents[name], index, "Namespace not found")(a, r)
}
