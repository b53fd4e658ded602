package ops

import (
	"path"
	"slices"
	"strings"
	"time"
)

// A manifest is the table of contents of a bundle. It is stored in the bundle as manifest.json, and is
// also what -json prints.
type manifest struct {
	File    string    `json:"archive"`
	Version string    `json:"nomadops"`
	Created time.Time `json:"created"`

	// Address is the agent that listed the members. Direct is true if every other agent was reached at
	// its own address.
	Address string `json:"address"`
	Direct  bool   `json:"direct"`

	// Since, Duration and Level are the values of the flags that select log entries.
	Since    time.Time `json:"since,omitzero"`
	Duration string    `json:"duration"`
	Level    string    `json:"log_level"`

	// Problems explains the files that are missing, and Complete is true if there are none. Notes
	// holds remarks that do not make the bundle incomplete.
	Complete bool           `json:"complete"`
	Problems namesByMessage `json:"problems"`
	Notes    namesByMessage `json:"notes,omitempty"`

	// Bytes is the total size of the files before compression. Size is the size of the finished
	// archive, so the copy of the manifest inside the archive cannot have its final value.
	Bytes int64 `json:"bytes"`
	Size  int64 `json:"size,omitzero"`

	// Agents begins with a section for the cluster as a whole, followed by one for each agent.
	Agents []*bundleAgent `json:"agents"`
}

func (m *manifest) agentCount() int { return len(m.Agents) - 1 }

// A bundleAgent is the section of the manifest that lists the files of one agent, or of the cluster.
type bundleAgent struct {
	Name string `json:"name"`

	// Status is the gossip status of a server. Address is where the requests were sent, which is the
	// address of another agent if they were forwarded.
	Status  string `json:"status,omitempty"`
	Address string `json:"address,omitempty"`

	Folder string  `json:"folder"`
	Parts  []*part `json:"parts"`

	// directErr says why the agent could not be reached at its own address.
	directErr error

	// hung is set if the agent does not respond at all. The operator has then been told so already.
	hung bool
}

// summarize computes the total size, the problems and the notes from the results of all parts.
func (m *manifest) summarize() {
	for _, agent := range m.Agents {
		for _, p := range agent.Parts {
			m.Bytes += p.Bytes
			for _, note := range p.Notes {
				m.Notes.add(note, agent.subjectOf(p))
			}
		}
		// If an agent sent nothing, one reason is enough. It is taken from the second part, because
		// the first part of an unreachable agent is only a placeholder for which no request is sent.
		sentNothing := !slices.ContainsFunc(agent.Parts, func(p *part) bool { return p.Bytes > 0 })
		if sentNothing && !agent.Parts[1].denied {
			agent.addProblems(m.Problems, agent.Parts[1:2])
		} else {
			agent.addProblems(m.Problems, agent.Parts)
		}
	}
	m.Complete = len(m.Problems) == 0
}

// subjectOf returns the name of the agent or the region that a part is about.
func (a *bundleAgent) subjectOf(p *part) string {
	if folder := path.Dir(p.File); path.Dir(folder) == "region" {
		return "region " + path.Base(folder)
	}
	return a.Name
}

// addProblems adds each distinct error of the given parts to problems. A permission error is listed
// together with the names of the files, because different files need different capabilities.
func (a *bundleAgent) addProblems(problems namesByMessage, parts []*part) {
	type problem struct{ subject, message string }
	deniedFiles := map[problem][]string{}
	for _, p := range parts {
		if p.Error == "" {
			continue
		}
		key := problem{a.subjectOf(p), p.Error}
		files := deniedFiles[key]
		if p.denied {
			files = append(files, path.Base(p.File))
		}
		deniedFiles[key] = files
	}
	for key, files := range deniedFiles {
		message := key.message
		if len(files) > 0 {
			slices.Sort(files)
			message = strings.Join(files, ", ") + ": " + message
		}
		problems.add(message, key.subject)
	}
	for _, names := range problems {
		slices.Sort(names)
	}
}
