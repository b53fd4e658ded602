package nomadtest

import (
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
)

// Event is an event of Nomad's event stream, for Cluster.Publish.
type Event struct {
	// Topic is the type of the object, such as "Job". Type is the write that has changed it, such as "JobRegistered".
	Topic, Type string

	// Key is the ID or name of the object. A stream that selects one of the FilterKeys gets the event too, such as the ID of the job of an
	// allocation.
	Key        string
	FilterKeys []string

	// Namespace is the namespace of the object, such as "default". An event without one, as of a node, is sent to streams of any namespace.
	Namespace string

	// Object is the object after the change. It is encoded with encoding/json. nil means an empty object.
	Object any

	// Deleted says that a job or a variable has been removed. Agents say so from version 1.11.3 on. Before version 1.7.5 they do not send
	// such an event at all.
	Deleted bool

	// Index is the index of the write. 0 means the next one. It may repeat the index of the previous write, as Nomad does when a stopped job
	// is registered again.
	Index uint64

	// Region is the region whose servers send the event. Empty means the region of the cluster's first agent.
	Region string
}

// Publish sends events to the event streams as those of a single write, and returns its index. It changes no list: see Agent.Inject.
//
// Servers keep the events of the last 101 writes, as real ones do, and end a stream that falls further behind. That can happen to any stream
// if a test publishes more than that without a pause. A server that sees no leader gets the events when it sees one again.
//
// Publish panics without events, for an event without a Topic, for a namespace or region that the cluster does not have, for an Object that
// cannot be encoded, for an Index below the last one, and if the events differ in Index or Region.
func (c *Cluster) Publish(events ...Event) uint64 {
	demand(len(events) > 0, "Publish: want at least one event")
	first := events[0]
	var f eventFrame
	for _, e := range events {
		demand(e.Index == first.Index && e.Region == first.Region, "Publish: want the same Index and Region for all events of a write")
		f.events = append(f.events, e.stored())
	}

	mu.Lock()
	defer mu.Unlock()
	demand(len(c.agents) > 0, "Publish: the cluster has no agents")
	region := cmp.Or(first.Region, c.agents[0].region)
	servers := slices.DeleteFunc(slices.Clone(c.agents), func(a *Agent) bool { return !a.server || a.region != region })
	demand(len(servers) > 0, "Publish: the region %q has no servers", region)
	names := c.events.namespaceNames()
	for _, e := range events {
		demand(e.Namespace == "" || slices.Contains(names, e.Namespace), "Publish: Namespace %q: want one of %q, or call AddNamespace", e.Namespace, names)
	}
	f.index = cmp.Or(first.Index, c.events.index+1)
	demand(f.index >= c.events.index, "Publish: Index %d: want %d or more, or 0 for the next", f.index, c.events.index)
	c.events.add(region, f)
	for _, server := range servers {
		server.replicateEvents()
	}
	return f.index
}

func (e Event) stored() storedEvent {
	demand(e.Topic != "", "Publish: an event has no Topic: want one such as Job")
	encoded := json.RawMessage("{}")
	if e.Object != nil {
		var err error
		encoded, err = json.Marshal(e.Object)
		demand(err == nil, "Publish: the Object of %s %q: %v", e.Topic, e.Key, err)
	}
	return storedEvent{
		topic: e.Topic, kind: e.Type, key: e.Key, namespace: e.Namespace,
		filterKeys: slices.Clone(e.FilterKeys), object: encoded, deleted: e.Deleted,
	}
}

// AddNamespace creates a namespace in all regions. From version 1.9.6 on, an event stream of all namespaces that is already open does not
// include it.
//
// It panics if the namespace exists, or if Nomad would refuse the name.
func (c *Cluster) AddNamespace(name string) {
	demand(namespaceForm.MatchString(name), "AddNamespace(%q): want 1 to 128 letters, digits and hyphens", name)
	mu.Lock()
	defer mu.Unlock()
	demand(!slices.Contains(c.events.namespaceNames(), name), "AddNamespace(%q): it exists already", name)
	c.events.index++
	c.events.namespaces = append(c.events.namespaces, namespace{name, c.events.index})
}

var namespaceForm = regexp.MustCompile(`^[a-zA-Z0-9-]{1,128}$`)

// DropEvents ends all event streams and makes the servers forget their events, as the restore of a snapshot does. It is the shortest way to
// a watch.Gap.
func (c *Cluster) DropEvents() {
	mu.Lock()
	defer mu.Unlock()
	c.events.restore()
}
