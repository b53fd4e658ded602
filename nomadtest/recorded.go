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

// recordings are responses of real servers: one to /v1/agent/self for each recorded version, and constants.json with
// others, which are the same for all versions. The agents put their own values into them.
//
//go:generate go run recorded/generate.go
//go:embed recorded/*.json
var recordings embed.FS

// recorded reads a file of recordings.
func recorded(name string) (parts map[string]json.RawMessage) {
	err := json.Unmarshal(must(recordings.ReadFile("recorded/"+name+".json")), &parts)
	return must(parts, err)
}

var constants = sync.OnceValue(func() map[string]json.RawMessage { return recorded("constants") })

func constant(name string) json.RawMessage { return constants()[name] }

// selves are the recorded responses to /v1/agent/self, by version.
var selfRecordings = sync.OnceValue(func() map[string]map[string]json.RawMessage {
	all := map[string]map[string]json.RawMessage{}
	for _, file := range must(recordings.ReadDir("recorded")) {
		if version := strings.TrimSuffix(file.Name(), ".json"); version != "constants" {
			all[version] = recorded(version)
		}
	}
	return all
})

// selfOf returns a part of the response of a version. If it was not recorded, that is the response of another version of its
// series, such as 1.9, or else of the last recorded one before it. The first versions of a series have most of what its last one has.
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
	decoder.UseNumber() // 80.0 stays 80.0
	err := decoder.Decode(&out)
	return must(out, err)
}

// numbersOf are the three numbers of a version, without what is after them, such as -beta.1 or +ent.
func versionNumbers(version string) (numbers []int) {
	version, _, _ = strings.Cut(version, "+")
	version, _, _ = strings.Cut(version, "-")
	for part := range strings.SplitSeq(version, ".") {
		n, _ := strconv.Atoi(part)
		numbers = append(numbers, n)
	}
	return numbers
}
