package nomadtest

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Intervals of an event stream.
const (
	eventHeartbeat = 30 * time.Second
	tokenCheck     = time.Second      // Nomad ends the stream of a revoked token at once
	refusedStream  = 15 * time.Second // what a refused stream takes on average, with real delays: nothing closes it on purpose
)

// streamEvents handles event/stream. It sends only heartbeats, the first at once.
//
// Since 1.11.2 agents begin each response with 200 before they know whether a server accepts the request. If it does not,
// the response ends without a byte.
func (a *machine) streamEvents(w http.ResponseWriter, r *http.Request) error {
	if text := r.URL.Query().Get("index"); text != "" {
		if _, err := strconv.Atoi(text); err != nil {
			return refusef(400, "Unable to parse index: %v", err)
		}
	}
	q, err := a.parse(r)
	if err != nil {
		return err
	}
	need := rightForTopics(r.URL.Query()["topic"])
	var refused error
	_, err = a.decide(func(a *machine, r *http.Request) (any, error) {
		return callServer(a, func(server *machine) (any, error) {
			_, refused = inRegion(server, q.region, func(*machine) (any, error) { return nil, nil })
			if a.checkToken(r, need) != allowed {
				refused = errPermission
			}
			return nil, nil
		})
	}, r)
	if err != nil {
		return err
	}
	startsEarly := a.atLeast(1, 11, 2)
	if refused != nil && !startsEarly {
		return refused
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Cache-Control", "no-cache")
	if startsEarly {
		w.Header().Set("Connection", "close")
		w.Header().Set("Transfer-Encoding", "identity") // it ends with its connection
	}
	stream := http.NewResponseController(w)
	stream.Flush()
	if refused != nil {
		if a.realDelays {
			pause(r, refusedStream)
		}
		return nil
	}
	for passed := time.Duration(0); a.checkToken(r, need) == allowed; passed += tokenCheck {
		if passed%eventHeartbeat == 0 {
			if _, err := w.Write([]byte("{}\n")); err != nil {
				return nil
			}
			stream.Flush()
		}
		select {
		case <-time.After(tokenCheck):
		case <-r.Context().Done():
			return nil
		}
	}
	if !startsEarly {
		fmt.Fprint(w, "subscription closed by server, client should resubscribe")
	}
	return nil
}

// rightForTopics returns what a token needs for the topics of an event stream. Tokens here have no rights for jobs.
func rightForTopics(topics []string) permission {
	for _, topic := range topics {
		if name, _, _ := strings.Cut(topic, ":"); name != "Node" {
			return management
		}
	}
	if len(topics) == 0 {
		return management
	}
	return nodeRead
}
