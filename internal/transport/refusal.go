package transport

import (
	"regexp"
	"strings"
)

// Nomad reports most refusals with the status 500, like failures in the middle of a write. The
// patterns in this file match the messages with which it refuses a request before it has changed
// anything. TestRefusalsOfRealServers checks those for everyday mistakes on real servers.
var (
	invalidWrite = refusalPattern(
		`cannot update job from type ".*" to ".*"`,
		`cannot update (non-)?(periodic|parameterized) job to being (non-)?(periodic|parameterized)`,
		`specified job ".*" is (not a parameterized job|stopped)`,
		`payload (is not provided but required|provided but forbidden) by parameterized job`,
		`payload exceeds maximum size; .*`,
		`dispatch request included unpermitted metadata keys: .*`,
		`dispatch did not provide required meta keys: .*`,
		`can't revert to current version`,
		`can't evaluate (periodic|parameterized) job`,
		`can't force launch non-periodic job`,
		`invalid namespace ".*": \d+ errors? occurred:.*`,
	)

	missingObject = refusalPattern(
		`(parameterized job|job|deployment|node|namespace) not found`,
		`job ".*" not found`,
		`job ".*" in namespace ".*" at version \d+ not found`,
	)

	// conflict matches the message for a job that has another index or version than the request enforces.
	conflict = refusalPattern(
		`enforcing job modify index.*`,
		`current job has version \d+; enforcing version.*`,
	)

	otherRefusal = refusalPattern(
		// The request has not reached the server or the leader that would carry it out.
		`no (cluster leader|leader|servers|path to region)`,
		`failed to (get conn|start stream)(: .*)?`,
		`not ready to serve consistent reads`,
		`unknown (nomad server \S+|node|node ".*")`,

		// The token could not be checked, or was refused.
		taskAPIFailure,
		`(?-i:Permission denied)`,
		`acl token (not found|expired)( or invalid workload identity: .*)?`,
		`(could not resolve user: )?(acl token lookup failed|failed to (resolve acl|parse signed|verify) token): .*`,

		// The agent cannot handle such a request, or cannot parse an argument.
		`invalid method`,
		`server only endpoint`,
		`(nomad )?enterprise only( endpoint)?`,
		`(failed to lookup \w+: )?[\w ]+ lookup failed: index error: .*`,
		`illegal base64 data at input byte \d+`,

		// Another agent has refused the request with a status of its own.
		`rpc error:: 4(0[0349]|22),.*`,
	)

	// errorList matches a list of errors. In the response to a job, it lists what is wrong with the
	// job. Other endpoints also use such a list for the steps that failed while others succeeded.
	errorList = refusalPattern(`\d+ errors? occurred:.*`)

	// remoteFailure matches an entry of that list that is not the job's fault, because the server
	// could not reach another server or Vault.
	remoteFailure = regexp.MustCompile(`(?is)occurred:.*(rpc error|failed to lookup vault token)`)

	// missingParent matches the entry of that list for a namespace or node pool that does not exist.
	missingParent = regexp.MustCompile(`\* job ".*" is in nonexistent (namespace|node pool) "`)
)

// refusalPattern returns a pattern that matches only whole messages, in upper or lower case, after the
// prefixes that agents add when they forward a request. As a part of a longer message, the same text
// could be about a later step of a write, or be quoted from the request.
func refusalPattern(messages ...string) *regexp.Regexp {
	return regexp.MustCompile(`(?is)^\s*(rpc error: |rpc error:: 500,)*(` + strings.Join(messages, "|") + `)\s*$`)
}

// isRefusalMessage reports whether a message proves that Nomad has not carried out a request.
func isRefusalMessage(message string) bool {
	for _, pattern := range []*regexp.Regexp{otherRefusal, invalidWrite, missingObject, conflict} {
		if pattern.MatchString(message) {
			return true
		}
	}
	return false
}

// isInvalidJob reports whether the message for a request with a job lists the job's mistakes.
func isInvalidJob(message string) bool {
	return errorList.MatchString(message) && !remoteFailure.MatchString(message)
}
