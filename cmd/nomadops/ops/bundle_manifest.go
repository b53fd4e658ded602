package ops

import (
	"path"
	"slices"
	"strings"
	"time"
)

// manifest is the table of contents of an archive.
type manifest struct {
	File     string              `json:"archive"`
	Version  string              `json:"nomadops"`
	Created  time.Time           `json:"created"`
	Address  string              `json:"address"`        // the agent that listed the members
	Direct   bool                `json:"direct"`         // each agent received the requests itself
	Since    time.Time           `json:"since,omitzero"` // of the stored logs
	Duration string              `json:"duration"`
	Level    string              `json:"log_level"`
	Complete bool                `json:"complete"`
	Problems map[string][]string `json:"problems"`        // names of agents and regions by what is missing
	Notes    map[string][]string `json:"notes,omitempty"` // the same, by what a reader should know although nothing has failed
	Bytes    int64               `json:"bytes"`           // before compression
	Size     int64               `json:"size,omitzero"`   // of the archive; unknown in the archive itself
	Agents   []*bundleAgent      `json:"agents"`
}

// bundleAgent is what the archive has of an agent, or of the cluster.
type bundleAgent struct {
	Name    string  `json:"name"`
	Status  string  `json:"status,omitempty"`  // of a server, as the agent at Address sees it
	Address string  `json:"address,omitempty"` // where the requests were sent
	Folder  string  `json:"folder"`
	Parts   []*part `json:"parts"`

	unreachable error // why it is not asked itself
	isReported  bool  // its problem was printed before its parts were collected
}

// summarize sets what follows from the parts.
func (m *manifest) summarize() {
	for _, a := range m.Agents {
		for _, p := range a.Parts {
			m.Bytes += p.Bytes
			for _, note := range p.Notes {
				m.Notes[note] = append(m.Notes[note], a.ownerOf(p))
			}
		}
		gaveNothing := !slices.ContainsFunc(a.Parts, func(p *part) bool { return p.Bytes > 0 })
		if gaveNothing && !a.Parts[1].isRefused { // One reason is enough.
			a.addProblems(m.Problems, a.Parts[1:2])
		} else {
			a.addProblems(m.Problems, a.Parts)
		}
	}
	m.Complete = len(m.Problems) == 0
}

// ownerOf returns the name of the agent or the region that a part is about.
func (a *bundleAgent) ownerOf(p *part) string {
	if folder := path.Dir(p.File); path.Dir(folder) == "region" {
		return "region " + path.Base(folder)
	}
	return a.Name
}

// addProblems adds why parts are missing. A refusal also names the files, because each needs a right of its own.
func (a *bundleAgent) addProblems(problems map[string][]string, parts []*part) {
	type problem struct{ owner, why string }
	files := map[problem][]string{} // that were refused
	for _, p := range parts {
		key := problem{a.ownerOf(p), p.Error}
		if p.isRefused {
			files[key] = append(files[key], path.Base(p.File))
		} else if _, isKnown := files[key]; !isKnown && p.Error != "" {
			files[key] = nil
		}
	}
	for key, refused := range files {
		why := key.why
		if len(refused) > 0 {
			why = strings.Join(slices.Sorted(slices.Values(refused)), ", ") + ": " + why
		}
		problems[why] = append(problems[why], key.owner)
	}
	for _, names := range problems {
		slices.Sort(names)
	}
}
