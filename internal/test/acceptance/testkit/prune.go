package testkit

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync/atomic"

	"github.com/nomad-go/nomad"
)

// KeepMember returns a fault for a server of nomadtest, which then ignores the prunes of other
// servers as a real one can. The server lists kept until it gets a prune for that name itself.
func KeepMember(kept nomad.Member) func(http.ResponseWriter, *http.Request, http.HandlerFunc) {
	var isPruned atomic.Bool
	return func(w http.ResponseWriter, r *http.Request, next http.HandlerFunc) {
		query := r.URL.Query()
		if r.URL.Path == "/v1/agent/force-leave" && query.Get("node") == kept.Name && query.Has("prune") {
			isPruned.Store(true)
		}
		if r.URL.Path != "/v1/agent/members" || isPruned.Load() {
			next(w, r)
			return
		}
		response := httptest.NewRecorder()
		next(response, r)
		var members nomad.Members
		if err := json.Unmarshal(response.Body.Bytes(), &members); err != nil {
			http.Error(w, response.Body.String(), response.Code)
			return
		}
		members.Members = slices.DeleteFunc(members.Members, func(m nomad.Member) bool { return m.Name == kept.Name })
		members.Members = append(members.Members, kept)
		json.NewEncoder(w).Encode(members)
	}
}
