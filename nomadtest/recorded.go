package nomadtest

import (
	"bytes"
	"embed"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// recordings holds responses of real servers, which the simulated agents use as templates. There is
// one response to /v1/agent/self for each recorded version. The file constants.json has the other
// responses, which are shared by all versions.
//
//go:generate go run recorded/generate.go
//go:embed recorded/*.json
var recordings embed.FS

// recorded reads the named file from recordings, and returns its top-level JSON fields.
func recorded(name string) (parts map[string]json.RawMessage) {
	err := json.Unmarshal(must(recordings.ReadFile("recorded/"+name+".json")), &parts)
	return must(parts, err)
}

var constants = sync.OnceValue(func() map[string]json.RawMessage { return recorded("constants") })

func constant(name string) json.RawMessage { return constants()[name] }

// selfRecordings returns the recorded responses to /v1/agent/self, keyed by version.
var selfRecordings = sync.OnceValue(func() map[string]map[string]json.RawMessage {
	all := map[string]map[string]json.RawMessage{}
	for _, file := range must(recordings.ReadDir("recorded")) {
		if version := strings.TrimSuffix(file.Name(), ".json"); version != "constants" {
			all[version] = recorded(version)
		}
	}
	return all
})

// recordedSelf returns one top-level field of a version's response to /v1/agent/self. If that
// version was not recorded, it uses a recording from the same series, such as 1.9, because releases
// within a series differ little. Failing that, it uses the latest earlier recording, or else the
// oldest one.
func recordedSelf(version, part string) (out object) {
	byAge := func(a, b string) int { return slices.Compare(versionNumbers(a), versionNumbers(b)) }
	isOfSeries := func(recorded string) bool {
		return slices.Equal(versionNumbers(recorded)[:2], versionNumbers(version)[:2])
	}
	versions := slices.SortedFunc(slices.Values(sortedKeys(selfRecordings())), byAge)
	use := versions[0]
	for _, recorded := range versions {
		if byAge(recorded, version) <= 0 || isOfSeries(recorded) && !isOfSeries(use) {
			use = recorded
		}
	}
	decoder := json.NewDecoder(bytes.NewReader(selfRecordings()[use][part]))
	// Keep numbers exactly as they were recorded, so that 80.0 does not become 80.
	decoder.UseNumber()
	err := decoder.Decode(&out)
	return must(out, err)
}

// versionNumbers returns the major, minor and patch numbers of a version. It ignores suffixes such
// as -beta.1 and +ent.
func versionNumbers(version string) (numbers []int) {
	version, _, _ = strings.Cut(version, "+")
	version, _, _ = strings.Cut(version, "-")
	for part := range strings.SplitSeq(version, ".") {
		n, _ := strconv.Atoi(part)
		numbers = append(numbers, n)
	}
	return numbers
}
