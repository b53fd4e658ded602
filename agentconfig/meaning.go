package agentconfig

import (
	"math"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// spellings has the settings that can be written in several ways. The function returns the same text for all that mean the same.
// Paths of files and folders and lists need no line: see meaningOf.
var spellings = map[string]func(string) string{
	"LogLevel":                                level,
	"Eventlog.Level":                          level,
	"SyslogFacility":                          strings.ToUpper,
	"UI.Label.BackgroundColor":                strings.ToLower,
	"UI.Label.TextColor":                      strings.ToLower,
	"Server.JobMaxSourceSize":                 size,
	"Client.Artifact.HTTPMaxSize":             size,
	"Client.Artifact.DecompressionSizeLimit":  size,
	"Client.Artifact.SetEnvironmentVariables": commaSet,
	"Client.ReservableCores":                  commaSet,
	"Client.Reserved.Cores":                   commaSet,
	"Client.Reserved.ReservedPorts":           commaSet,
	"TLSConfig.TLSCipherSuites":               commaSet,
}

// defaults has what agents use for a setting that they report as not set.
var defaults = map[string]any{
	"LogLevel":                        "info",
	"LogRotateDuration":               24 * time.Hour,
	"ACL.TokenMinExpirationTTL":       time.Minute,
	"ACL.TokenMaxExpirationTTL":       24 * time.Hour,
	"Autopilot.CleanupDeadServers":    true,
	"Server.RaftMultiplier":           1,
	"Server.HeartbeatGrace":           10 * time.Second,
	"Server.MinHeartbeatTTL":          10 * time.Second,
	"Server.MaxHeartbeatsPerSecond":   50,
	"Server.FailoverHeartbeatTTL":     5 * time.Minute,
	"Server.JobDefaultPriority":       50,
	"Server.JobMaxPriority":           100,
	"Server.NodeGCThreshold":          24 * time.Hour,
	"Server.JobGCInterval":            5 * time.Minute,
	"Server.JobGCThreshold":           4 * time.Hour,
	"Server.EvalGCThreshold":          time.Hour,
	"Server.BatchEvalGCThreshold":     24 * time.Hour,
	"Server.DeploymentGCThreshold":    time.Hour,
	"Server.RootKeyRotationThreshold": 720 * time.Hour,
}

// meaningOf returns a text that is the same for values of a setting that mean the same. It is false for a setting that is compared as it is.
func meaningOf(setting string, v reflect.Value) (meaning string, hasOne bool) {
	usual, hasDefault := defaults[setting]
	if hasDefault && isUnset(v) {
		v = reflect.ValueOf(usual)
	}
	if !v.IsValid() {
		return "", false
	}
	if spelling := spellings[setting]; spelling != nil {
		return spelling(text(v)), true
	}
	switch value := v.Interface().(type) {
	case string:
		if isPath(setting) && value != "" {
			return path.Clean(value), true
		}
	case time.Time:
		return value.UTC().String(), true
	case []string:
		if setting != "Files" && setting != "ConfigPaths" { // Of these the later one wins.
			return strings.Join(setOf(value), "\n"), true
		}
	case []freeText:
		var texts []string
		for _, element := range value {
			texts = append(texts, element.String())
		}
		return strings.Join(setOf(texts), "\n"), true
	case []Endpoint:
		return strings.Join(joinSet(setting, value), "\n"), true
	}
	if hasDefault {
		return text(v), true
	}
	return "", false
}

// isUnset reports whether an agent reports no value. A value behind a pointer is set even if it is zero.
func isUnset(v reflect.Value) bool { return !v.IsValid() || v.IsZero() && !v.CanAddr() }

// isPath reports whether a setting is the path of a file or a folder. In LogFile, a slash at the end says that it is a folder.
func isPath(setting string) bool {
	isNamed := strings.HasSuffix(setting, "Dir") || strings.HasSuffix(setting, "File") || strings.HasSuffix(setting, "Path")
	return isNamed && !strings.HasSuffix(setting, "LogFile")
}

func level(name string) string {
	return strings.Replace(strings.ToLower(strings.TrimSpace(name)), "warning", "warn", 1)
}

var sizeText = regexp.MustCompile(`^([\d.]+) *(?:([kmgtpe])(i?))?b?$`)

// size returns the number of bytes of a size such as 100GB or 1 MiB.
func size(text string) string {
	match := sizeText.FindStringSubmatch(strings.ToLower(strings.TrimSpace(text)))
	if match == nil {
		return text
	}
	bytes, err := strconv.ParseFloat(match[1], 64)
	if err != nil {
		return text
	}
	base := 1000.0
	if match[3] != "" {
		base = 1024
	}
	if match[2] != "" {
		bytes *= math.Pow(base, float64(1+strings.Index("kmgtpe", match[2])))
	}
	return strconv.FormatFloat(bytes, 'f', 0, 64)
}

func commaSet(list string) string {
	return strings.Join(setOf(strings.FieldsFunc(list, func(r rune) bool { return r == ',' || r == ' ' })), ",")
}

func setOf(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }

// joinSet returns the addresses that an agent joins, sorted, without secrets and without the default port.
func joinSet(setting string, list []Endpoint) []string {
	port := ":4648"
	if strings.HasPrefix(setting, "Client.") {
		port = ":4647"
	}
	var set []string
	for _, address := range list {
		set = append(set, strings.ToLower(strings.TrimSuffix(address.String(), port)))
	}
	return setOf(set)
}
