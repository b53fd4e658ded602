package nomadtest

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

// TestOtherVersions has the recordings from which versions without one take their configuration.
func TestOtherVersions(t *testing.T) {
	for version, want := range map[string]string{
		"1.5.0": "1.6.5", "1.6.0": "1.6.5", "1.6.6": "1.6.5", "1.7.0": "1.7.7", "1.8.5": "1.8.4", "1.11.3-beta1": "1.11.3", "1.11.4+ent": "1.11.3",
		"1.12.0": "1.11.3", "2.0.0": "2.0.5", "2.0.5-dev": "2.0.5", "3.0.0": "2.0.5",
	} {
		assert.Equal(t, recordedSelf(want, "config"), recordedSelf(version, "config"), version)
	}
	assert.NotEqual(t, recordedSelf("1.11.3", "config"), recordedSelf("2.0.5", "config"))
}
