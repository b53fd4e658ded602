package nomad_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

func TestSchemeOfList(t *testing.T) {
	for list, want := range map[string][]string{
		"a:1,b:1":                {"http://a:1", "http://b:1"},
		"https://a,b:1":          {"https://a", "https://b:1"},
		"a:1,https://b":          {"https://a:1", "https://b"},
		"http://a,b:1":           {"http://a", "http://b:1"},
		"https://a,http://b,c:1": {"https://a", "http://b", "https://c:1"},
		"http://a,https://b,c:1": {"http://a", "https://b", "https://c:1"},
	} {
		assert.Equal(t, want, testkit.NewClient(t, nomad.WithAddresses(list)).Addresses(), list)
	}
}

func TestSchemeOfCopy(t *testing.T) {
	for name, test := range map[string]struct {
		opts []nomad.Option
		list string
		want string
	}{
		"https":                 {[]nomad.Option{nomad.WithAddress("https://a")}, "b:1", "https://b:1"},
		"http":                  {[]nomad.Option{nomad.WithAddress("http://a")}, "b:1", "http://b:1"},
		"http with TLS options": {[]nomad.Option{nomad.WithAddress("http://a"), nomad.WithTLS(nomad.TLS{})}, "b:1", "https://b:1"},
		"the copy names http":   {[]nomad.Option{nomad.WithAddress("https://a")}, "b:1,http://c", "http://b:1"},
		"a replaced option":     {[]nomad.Option{nomad.WithAddress("https://a"), nomad.WithAddress("a:1")}, "b:1", "http://b:1"},
	} {
		t.Run(name, func(t *testing.T) {
			first, err := testkit.NewClient(t, test.opts...).With(nomad.WithAddresses(test.list))
			require.NoError(t, err)
			assert.Equal(t, test.want, first.Address())

			second, err := first.With(nomad.WithAddress("b:1"))
			require.NoError(t, err)
			assert.Equal(t, test.want, second.Address(), "a copy of the copy")
		})
	}
}
