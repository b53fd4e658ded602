package nomadtest

import (
	"encoding/json"
	"slices"
)

// An eventLog holds the events and namespaces that a test has added to a cluster. It is guarded by
// mu.
type eventLog struct {
	index      uint64                 // Raft index of the last write
	reported   uint64                 // highest X-Nomad-Index that a response has had
	regions    map[string]eventBuffer // the events on each region's leader, keyed by region
	servers    map[string]eventBuffer // the events replicated to each server, keyed by name
	restores   int                    // number of snapshot restores so far
	namespaces []namespace            // all namespaces except the default one
	changed    chan struct{}          // closed and replaced to wake the streams
}

type namespace struct {
	name  string
	index uint64
}

// An eventBuffer holds the most recent frames of a region. Its frames are never modified in place,
// so it is safe to copy.
type eventBuffer struct {
	frames []eventFrame
	first  int // sequence number of frames[0]
}

// storedFrames is the number of frames that a server keeps. It is one more than the default of
// Nomad's event_buffer_size.
const storedFrames = 101

// An eventFrame holds the events of one write.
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

// restore simulates the restore of a snapshot, which empties all buffers and ends all streams.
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

// since returns the frames that a new stream receives if it starts at index. If index is older than
// the buffer, it returns all frames. If index is in the future, it returns only the newest frame.
func (b eventBuffer) since(index uint64) []eventFrame {
	i := slices.IndexFunc(b.frames, func(f eventFrame) bool { return f.index >= index })
	if i < 0 {
		i = max(len(b.frames)-1, 0)
	}
	return b.frames[i:]
}
