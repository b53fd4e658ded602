package simulation

import (
	"cmp"
	"net/http"
	"time"
)

// proxy handles a request at a layer-7 proxy. In every other scenario it is like nginx, which sends
// a PUT to another server if the first one does not respond. It never sends any other request twice.
func (w *world) proxy(h host, r *request) reply {
	backends := w.backends(w.now())
	switch key := r.http.Header.Get("X-Key"); {
	case w.setup == expiringKey && key != "new" && (key != "old" || w.now() >= w.keyExpiry):
		return page(401)
	case w.setup == rateLimit && !w.admit():
		return reply{status: 429, header: choose(r.choice, "Retry-After: 1\r\n", "Server: proxy\r\n")}
	case len(backends) == 0 && w.setup == noRoute:
		return reply{status: 404, body: w.noRouteText, header: "Content-Type: text/plain\r\n"}
	}
	rep := page(503)
	if len(backends) > 0 {
		replies := make(chan reply, 1)
		backend := choose(r.choice/2, backends...)
		repeats := w.repeatsPUT() && r.http.Method == http.MethodPut && r.is(write)
		w.running.Go(func() {
			rep := w.agent(backend, r)
			if rep.status == 0 && repeats {
				rep = w.agent(choose(r.choice/2+1, backends...), r)
			}
			replies <- rep
		})
		select {
		case rep = <-replies:
		case <-time.After(w.proxyTimeout):
			rep = page(504)
		}
	}
	if rep.status == 0 {
		rep = page(502)
	}
	if w.setup == errorPages && rep.status >= 500 {
		rep = w.errorPage(rep.status)
	} else if w.setup == errorPages && rep.status >= 400 {
		rep = page(rep.status)
	}
	return w.mayLose(h, r, rep)
}

// repeatsPUT reports whether the scenario's proxy is like nginx.
func (s *scenario) repeatsPUT() bool { return s.seed/uint64(len(setups))%2 == 0 }

// errorPage returns the proxy's page for a status of 500 or above.
func (w *world) errorPage(status int) reply {
	if w.setup == errorPages {
		status = cmp.Or(w.pageStatus, status)
	}
	return page(status)
}

// admit reports whether the proxy's limit of 20 requests a second allows another one.
func (w *world) admit() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.nextSlot > w.now()+second {
		return false
	}
	w.nextSlot = max(w.nextSlot, w.now()) + second/20
	return true
}
