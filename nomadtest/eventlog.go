package nomadtest

import (
	"encoding/json"
	"slices"
)

// eventLog has what tests have published in a cluster: events and namespaces. mu guards it.
type eventLog struct {
	index      uint64                 // of the last write
	regions    map[string]eventBuffer // what the leader of each region has
	servers    map[string]eventBuffer // what each server had when it last saw a leader, by its name
	restores   int                    // how often a snapshot has been restored
	namespaces []namespace            // besides default
	changed    chan struct{}          // closed and replaced when streams have something to do
}

type namespace struct {
	name  string
	index uint64
}

// eventBuffer has the last frames of a region. It is never changed in place.
type eventBuffer struct {
	frames []eventFrame
	first  int // how many frames came before these
}

// storedFrames is how many frames a server keeps: one more than the default of event_buffer_size.
const storedFrames = 101

// eventFrame has the events of one write.
type eventFrame struct {
	index  uint64
	events []storedEvent
}

type storedEvent struct {
	topic, kind, key, namespace string
	filterKeys                  []string
	object                      json.RawMessage
	deleted                     bool
}

func newEventLog() *eventLog {
	const indexOfNewCluster = 10
	return &eventLog{index: indexOfNewCluster, regions: map[string]eventBuffer{}, servers: map[string]eventBuffer{}, changed: make(chan struct{})}
}

func (l *eventLog) add(region string, f eventFrame) {
	buffer := l.regions[region]
	buffer.frames = append(slices.Clip(buffer.frames), f)
	if len(buffer.frames) > storedFrames {
		buffer.frames = buffer.frames[1:]
		buffer.first++
	}
	l.index = f.index
	l.regions[region] = buffer
	l.wakeStreams()
}

// restore empties all buffers.
func (l *eventLog) restore() {
	clear(l.regions)
	clear(l.servers)
	l.index++
	l.restores++
	l.wakeStreams()
}

func (l *eventLog) wakeStreams() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// since returns the frames with which a stream begins. For an index that is too old these are all, and for one in the future the newest.
func (b eventBuffer) since(index uint64) []eventFrame {
	i := slices.IndexFunc(b.frames, func(f eventFrame) bool { return f.index >= index })
	if i < 0 {
		i = max(len(b.frames)-1, 0)
	}
	return b.frames[i:]
}
