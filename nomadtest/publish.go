package nomadtest

import (
	"cmp"
	"encoding/json"
	"regexp"
	"slices"
)

// Event is an event for Cluster.Publish to send on Nomad's event stream.
//
// Publish also accepts events that real agents do not send, such as those of variables before
// Nomad 2.0, or of a CSI plugin or a leftover service that garbage collection removes.
type Event struct {
	// Topic is the type of the object, such as "Job". Type is the write that changed it, such as
	// "JobRegistered".
	Topic, Type string

	// Key is the ID or name of the object. FilterKeys are additional keys that select the event,
	// such as the job ID of an allocation.
	Key        string
	FilterKeys []string

	// Namespace is the object's namespace, such as "default". An event without one, such as a node
	// event, is sent to the streams of every namespace.
	Namespace string

	// Object is the object after the write. It is encoded with encoding/json, and nil means an
	// empty object.
	Object any

	// Deleted marks a job or a variable as removed. Agents of version 1.11.3 and later include this
	// flag in the event. Agents older than 1.7.5 do not send the event at all.
	Deleted bool

	// Index is the Raft index of the write, or 0 for the next index. It may repeat the index of the
	// previous write, as Nomad does when a stopped job is registered again.
	Index uint64

	// Region is the region whose servers send the event. If it is empty, the region of the
	// cluster's first agent is used.
	Region string
}

// Publish sends events to the event streams as a single write, and returns the index of that write.
// It does not affect what list endpoints return; use Agent.Inject for that. Unless the events have
// an Index, the write has a higher index than any list that the agents have returned, apart from
// injected responses.
//
// Like real servers, the servers keep the events of the last 101 writes, and close a stream that
// falls further behind. That can happen to any stream if a test publishes more writes than that
// without a pause. A server without a leader receives the events once it has a leader again.
//
// Publish panics if there are no events, if an event has no Topic, if its namespace or region does
// not exist in the cluster, if its Object cannot be encoded, if its Index is below that of the
// previous write, or if the events differ in Index or Region.
func (c *Cluster) Publish(events ...Event) uint64 {
	panicUnless(len(events) > 0, "Publish: want at least one event")
	first := events[0]
	var f eventFrame
	for _, e := range events {
		panicUnless(e.Index == first.Index && e.Region == first.Region, "Publish: want the same Index and Region for all events of a write")
		f.events = append(f.events, e.stored())
	}

	mu.Lock()
	defer mu.Unlock()
	panicUnless(len(c.agents) > 0, "Publish: the cluster has no agents")
	region := cmp.Or(first.Region, c.agents[0].region)
	servers := slices.DeleteFunc(slices.Clone(c.agents), func(a *Agent) bool { return !a.server || a.region != region })
	panicUnless(len(servers) > 0, "Publish: the region %q has no servers", region)
	names := c.events.namespaceNames()
	for _, e := range events {
		panicUnless(e.Namespace == "" || slices.Contains(names, e.Namespace), "Publish: Namespace %q: want one of %q, or call AddNamespace", e.Namespace, names)
	}
	f.index = cmp.Or(first.Index, max(c.events.index, c.events.reported)+1)
	panicUnless(f.index >= c.events.index, "Publish: Index %d: want %d or more, or 0 for the next", f.index, c.events.index)
	c.events.add(region, f)
	for _, server := range servers {
		server.replicateEvents()
	}
	return f.index
}

func (e Event) stored() storedEvent {
	panicUnless(e.Topic != "", "Publish: an event has no Topic: want one such as Job")
	encoded := json.RawMessage("{}")
	if e.Object != nil {
		var err error
		encoded, err = json.Marshal(e.Object)
		panicUnless(err == nil, "Publish: the Object of %s %q: %v", e.Topic, e.Key, err)
	}
	return storedEvent{
		topic: e.Topic, kind: e.Type, key: e.Key, namespace: e.Namespace,
		filterKeys: slices.Clone(e.FilterKeys), object: encoded, deleted: e.Deleted,
	}
}

// AddNamespace creates a namespace in all regions. With version 1.9.6 and later, an event stream
// for all namespaces that is already open does not include the new one.
//
// It panics if the namespace already exists, or if Nomad would reject the name.
func (c *Cluster) AddNamespace(name string) {
	panicUnless(namespaceForm.MatchString(name), "AddNamespace(%q): want 1 to 128 letters, digits and hyphens", name)
	mu.Lock()
	defer mu.Unlock()
	panicUnless(!slices.Contains(c.events.namespaceNames(), name), "AddNamespace(%q): it exists already", name)
	c.events.index++
	c.events.namespaces = append(c.events.namespaces, namespace{name, c.events.index})
}

var namespaceForm = regexp.MustCompile(`^[a-zA-Z0-9-]{1,128}$`)

// DropEvents closes all event streams and makes the servers forget their events, as restoring a
// snapshot does. It is the simplest way to cause a watch.Gap.
func (c *Cluster) DropEvents() {
	mu.Lock()
	defer mu.Unlock()
	c.events.restore()
}
