// Package machine describes where a benchmark runs.
package machine

import (
	"fmt"
	"os"
	"regexp"
	"runtime"
	"time"
)

// Describe returns the processors, the version of Go and the date.
func Describe() string {
	model := runtime.GOARCH
	info, _ := os.ReadFile("/proc/cpuinfo") // on Linux
	if found := regexp.MustCompile(`model name\s*: (.*\S)`).FindSubmatch(info); found != nil {
		model = string(found[1])
	}
	return fmt.Sprintf("%s, %d cores, %s, %s", model, runtime.NumCPU(), runtime.Version(), time.Now().Format(time.DateOnly))
}
