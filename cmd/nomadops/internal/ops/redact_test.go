package ops

import (
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
)

// TestRedactText has texts with the secret XX, which are redacted in a log and in a document alike.
func TestRedactText(t *testing.T) {
	r := redactor{known: []string{"a+b/known=="}}
	for text, want := range map[string]string{
		`artifact "http://deploy:XX@host/app.tar.gz": failed`:          `artifact "http://<redacted>@host/app.tar.gz": failed`,
		`git::https://XX@host/app.git`:                                 `git::https://<redacted>@host/app.git`,
		`https://deploy:X/X@X@host/app`:                                `https://<redacted>@host/app`,
		`pull deploy:XX@registry.example.com/app`:                      `pull <redacted>@registry.example.com/app`,
		`error="Get \"https://host/v1/app?code=XX&b=XX\": refused"`:    `error="Get \"https://host/v1/app?<redacted>\": refused"`,
		`path=/v1/jobs?index=5&token=XX`:                               `path=/v1/jobs?index=5&token=<redacted>`,
		`starting task: driver_cfg="{Command:/bin/app Args:[-p XX]}"`:  `starting task: driver_cfg=<redacted>`,
		`launching: args=["-c", "echo ] XX"] task=web`:                 `launching: args=<redacted> task=web`,
		`setting container startup command: command="app -p XX"`:       `setting container startup command: command=<redacted>`,
		`launching: command=/bin/app args=-pX;X]X`:                     `launching: command=<redacted> args=<redacted>`,
		`launching: args="-c echo \\"X X\\" XX"`:                       `launching: args=<redacted>`,
		`launching: args="-c cut short XX`:                             `launching: args=<redacted>`,
		`error="failed: command=\"app XX\""`:                           `error="failed: command=<redacted>`,
		`launching: args='-p XX' task=web`:                             `launching: args=<redacted> task=web`,
		`exec session starting: command=["db", "-pXX"] tty=true`:       `exec session starting: command=<redacted> tty=true`,
		`path="/v1/client/allocation/1/exec?command=%5BXX%5D&task=db"`: `path="/v1/client/allocation/1/exec?command=<redacted>`,
		`error="start --- args=[\"app\" \"] XX\"]: exec format error"`: `error="start --- args=<redacted> exec format error"`,
		`Template ran script reload with arguments [-p XX] on change`:  `Template ran script reload with arguments <redacted> on change`,
		"ran script sh with arguments: [-c a\nXX]. Exit code: 0":       `ran script sh with arguments: <redacted>. Exit code: 0`,
		`applied labels on the container: labels="map[a:XX b:XX]"`:     `applied labels on the container: labels=<redacted>`,
		`field=meta wanted="map[string]string{\"db\":\"XX\"}"`:         `field=meta wanted="map[string]string{<redacted>`,
		`failed to launch command: no such file`:                       "",
		`(runner) final config: {"Templates":[{"Contents":"PW=XX"}]}`:  `(runner) final config: <redacted>`,
		`body="{\"auth\":\"XX\",\"Password\": \"X X\"}"`:               `body="{\"auth\":<redacted>,\"Password\": <redacted>}"`,
		`DB_PASS=XX AWS_ACCESS_KEY_ID=XX bypass=yes`:                   `DB_PASS=<redacted> AWS_ACCESS_KEY_ID=<redacted> bypass=yes`,
		`Authorization: Bearer XX, --password XX`:                      `Authorization: Bearer <redacted> --password <redacted>`,
		`config {Username:deploy Password:XX} map[secret:XX]`:          `config {Username:deploy Password:<redacted>} map[secret:<redacted>]`,
		`template: password = "X X", token='X X'`:                      `template: password = <redacted>, token=<redacted>`,
		`{'password': 'X X'}`:                                          `{'password': <redacted>}`,
		`X-Vault-Token: XX refused`:                                    `X-Vault-Token: <redacted> refused`,
		`RegistryAuth=XX dbPass=XX`:                                    `RegistryAuth=<redacted> dbPass=<redacted>`,
		`https://host/app?download&sig=XX https://host/app?XX`:         `https://host/app?<redacted> https://host/app?<redacted>`,
		`is it up?yes: /nomad/acl_token.go:45 token.go:45 token= n=1`:  "",
		`identity eyJXX.eyJXX.XX expired`:                              `identity <redacted> expired`,
		`key a%2Bb%2Fknown%3D%3D refused`:                              `key <redacted> refused`,
		`image redis:7@sha256:0a1b: failed to derive token: no leader`: "",
		`encrypted=true token_ttl=30s address=http://10.0.0.1:4646/v1`: "",
	} {
		assertRedacted(t, r, text, want)
	}
}

// assertRedacted checks a text as a log message, as a field of a JSON log and in a document. If want
// is empty, the text must not change.
func assertRedacted(t *testing.T, r redactor, text, want string) {
	t.Helper()
	if want == "" {
		want = text
	}
	entry := r.entry(nomad.LogEntry{Message: text, Fields: map[string]any{"field": text}}, new(multilineState))
	assert.Equal(t, want, entry.Message)
	assert.Equal(t, want, entry.Fields["field"])
	document, _ := json.Marshal([]string{text})
	document, err := r.json(document)
	require.NoError(t, err)
	var got []string
	require.NoError(t, json.Unmarshal(document, &got))
	assert.Equal(t, []string{want}, got)
}

// TestRedactExecCommands has the commands of retry_join in text logs, and as values of a JSON log.
func TestRedactExecCommands(t *testing.T) {
	for text, want := range map[string]string{
		`servers="10.0.0.2 exec=list -p XX exec=other XX"`:        `servers="10.0.0.2 exec=<redacted>"`,
		`join_config="exec=list -p XX" error="exit code 1"`:       `join_config="exec=<redacted>" error="exit code 1"`,
		`join_config="exec=list -p XX=" error=EOF`:                `join_config="exec=<redacted>" error=EOF`,
		`join_config="exec=list \"X\" a=X\\" b=XX" error="a b"`:   `join_config="exec=<redacted>" error="a b"`,
		`join_config="exec=list XX token=XX" error="a b"`:         `join_config="exec=<redacted> error="a b"`,
		`join_config="exec=list XX\" error="a b"`:                 `join_config="exec=<redacted> error="a b"`,
		`join_config=exec=/bin/XX error="a b"`:                    `join_config=exec=<redacted> error="a b"`,
		`a="exec=list XX" b="exec=list XX" n=1`:                   `a="exec=<redacted>" b="exec=<redacted>" n=1`,
		`a="5\" disk" b="exec=list -p XX" error="a b"`:            `a="5\" disk" b="exec=<redacted>" error="a b"`,
		`servers="exec=list cut short XX`:                         `servers="exec=<redacted>`,
		`exec=list -u "XX" error="XX"`:                            `exec=<redacted>`,
		"provider=a tag=\"b\" exec=list \"XX\" a=XX\nXX":          `provider=a tag="b" exec=<redacted>`,
		`attributes="driver.raw_exec=1 driver.exec=1" raw_exec=1`: "",
	} {
		assertRedacted(t, redactor{}, text, want)
	}

	var lines multilineState
	var got []string
	for _, line := range []string{"  join_config=", "  | exec=list XX", "  | -p XX", "  error=", "  | refused"} {
		got = append(got, redactor{}.entry(nomad.LogEntry{Message: line}, &lines).Message)
	}
	assert.Equal(t, []string{"  join_config=", "  | exec=<redacted>", "  | <redacted>", "  error=", "  | refused"}, got)

	likeJournal := nomad.LogEntry{Message: "  | token=XX [a]: | b"}
	assert.NotContains(t, redactor{}.entry(likeJournal, &multilineState{inField: true}).Message, "XX")
}

// TestRedactPunctuation checks that only white space ends a value without quotes.
func TestRedactPunctuation(t *testing.T) {
	for _, punctuation := range []string{"&", ",", ";", "]", "}", `\"`, "[X]", `\"X\"`} {
		for _, beginning := range []string{"XX", "", "5s"} {
			text := `servers="user=ops password=` + beginning + punctuation + `XX tag=a"`
			assertRedacted(t, redactor{}, text, `servers="user=ops password=<redacted> tag=a"`)
		}
	}
	for text, want := range map[string]string{
		`token=XX,password="X X" n=1`: `token=<redacted> n=1`,
		`token=XX;secret = XX n=1`:    `token=<redacted> = <redacted> n=1`,
		`error="bad token=\"X X\""`:   `error="bad token=<redacted>"`,
		`token="" a="encrypted=true"`: "",
	} {
		assertRedacted(t, redactor{}, text, want)
	}
}

// TestRedactInvalidPort has Go's errors for URLs whose password is not escaped.
func TestRedactInvalidPort(t *testing.T) {
	for _, user := range []string{"deploy", "x-access-token", "ops@example.org"} {
		for _, password := range []string{"XX/XX", "XX?XX", "XX#XX", "XX:XX#XX", "XX/X@XX#XX", "XX?X=XX#XX", "XXPass=X#X"} {
			_, err := url.Parse("https://" + user + ":" + password + "@host/app.tar.gz")
			require.ErrorContains(t, err, "XX")
			for _, text := range []string{err.Error(), fmt.Sprintf("error=%q", err)} {
				got := redactor{}.text(text)
				assert.NotContains(t, got, "X", text)
				assert.Regexp(t, "parse .* invalid port .* after host", got)
			}
		}
	}
	assertRedacted(t, redactor{}, `parse "https://deploy:XX": invalid port ":XX" after host`,
		`parse "https://<redacted>": invalid port ":<redacted>" after host`)
	assertRedacted(t, redactor{}, `invalid port "http": port label not found`, "")
}

// TestRedactTaskSecrets has a command with arguments, values from Consul, and a service tag.
func TestRedactTaskSecrets(t *testing.T) {
	for text, want := range map[string]string{
		`binary "backup -u root -pXX" could not be found`:           `binary "backup <redacted>" could not be found`,
		`error="binary \"db \\"XX\\" XX\" could not be found" n=1`:  `error="binary \"db <redacted>\" could not be found" n=1`,
		`binary "\"/opt/my db\" XX" could not be found`:             `binary "\"/opt/my db\" <redacted>" could not be found`,
		`binary "db XX token=XX" could not be found`:                `binary "db <redacted> could not be found`,
		`error="binary \"backup\" could not be found"`:              "",
		`kv.block(app/db): returned "X\" X"`:                        `kv.block(app/db): returned <redacted>`,
		`kv.get(app/db@dc1): returned "XX"`:                         `kv.get(app/db@dc1): returned <redacted>`,
		`kv.block(app/db): returned nil`:                            "",
		`traefik.http.middlewares.ui.basicauth.users=ops:$2y$X/X.X`: `traefik.http.middlewares.ui.basicauth.users=<redacted>`,
		`tags=["ui.basicAuth.users=a:XX,b:XX, c:XX", "web"]`:        `tags=["ui.basicAuth.users=<redacted>", "web"]`,
		`ui.basicauth.usersfile=/etc/users`:                         "",
	} {
		assertRedacted(t, redactor{}, text, want)
	}
}

func TestRedactDocument(t *testing.T) {
	got, err := redactor{}.json([]byte(`[{"SecretID":"XX","Meta":{"db":"XX","on":"true"},"Args":["XX"],"TokenTTL":30000000000000000001,
		"TaskStates":{"token-service":{"State":"dead"}},"Env":null,"Name":"web"}]`))
	require.NoError(t, err)
	assert.Equal(t, `[{"SecretID":"<redacted>","Meta":{"db":"<redacted>","on":"true"},"Args":["<redacted>"],"TokenTTL":30000000000000000001,`+
		`"TaskStates":{"token-service":{"State":"dead"}},"Env":null,"Name":"web"}]`, strings.Join(strings.Fields(string(got)), ""))
}

// TestRedactOnlyInsideTaskStates checks that the stricter rules for tasks end with that member.
func TestRedactOnlyInsideTaskStates(t *testing.T) {
	const document = `{"source":"a","TaskStates":[{"web":{"Events":[{"source":"XX"}]},"source":"XX"}],"Next":{"source":"b"},"source":"c"}`
	got, err := redactor{}.json([]byte(document))
	require.NoError(t, err)
	assert.Equal(t, strings.ReplaceAll(document, "XX", "<redacted>")+"\n", string(got))
}

// TestRedactLog has secrets of several lines, and entries of a log in JSON.
func TestRedactLog(t *testing.T) {
	var lines multilineState
	var got []string
	for _, e := range []nomad.LogEntry{
		{Level: "info", Message: "starting task: driver=raw_exec"}, {Message: "  driver_cfg="}, {Message: "  | {Args:[-c XX"},
		{Message: "Jan 02 15:04:05 host nomad[1]:   | XX]}"}, {Message: "  error="}, {Message: "  | refused"},
		{Message: "-----BEGIN EC PRIVATE KEY-----"}, {Message: "XX"}, {Message: "-----END EC PRIVATE KEY-----"}, {Message: "panic"},
		{Level: "info", Message: "a", Fields: map[string]any{"args": json.RawMessage(`["XX"]`), "url": "http://u:XX@host", "n": json.Number("7")}},
	} {
		got = append(got, redactor{}.entry(e, &lines).String())
	}
	assert.Equal(t, []string{"[INFO]  starting task: driver=raw_exec", "  driver_cfg=", "  | <redacted>", "Jan 02 15:04:05 host nomad[1]:   | <redacted>",
		"  error=", "  | refused", "-----BEGIN EC PRIVATE KEY-----", "<redacted>", "<redacted>", "panic", "[INFO]  a: args=<redacted> n=7 url=http://<redacted>@host"}, got)
}

// TestRedactLinesLikeAJournal has a script whose lines contain what ends the prefix of journalctl.
func TestRedactLinesLikeAJournal(t *testing.T) {
	var state multilineState
	var got []string
	for _, line := range []string{"  args=", "  | XX]: | XX", "  | XX]:   name=", "  | XX", " 1月 02 15:04:05 host nomad[1]:   | XX"} {
		got = append(got, redactor{}.entry(nomad.LogEntry{Message: line}, &state).Message)
	}
	assert.Equal(t, []string{"  args=", "  | <redacted>", "  | <redacted>", "  | <redacted>", " 1月 02 15:04:05 host nomad[1]:   | <redacted>"}, got)
}

// TestRedactCommandLines has the fields of a log in JSON, and the arguments of a script in a message of several lines.
func TestRedactCommandLines(t *testing.T) {
	var lines multilineState
	var got []string
	for _, e := range []nomad.LogEntry{
		{Level: "debug", Message: "a", Fields: map[string]any{"command": "app -p XX", "labels": json.RawMessage(`{"db":"XX"}`), "task": "web"}},
		{Level: "info", Message: "b", Fields: map[string]any{"command": json.RawMessage(`["app","XX"]`)}},
		{Level: "info", Message: "Task event:"}, {Message: "  msg="}, {Message: "  | ran script sh with arguments [-c [ XX ] && XX"}, {Message: "  | XX] on change"},
		{Message: "   failed=false"},
	} {
		got = append(got, redactor{}.entry(e, &lines).String())
	}
	assert.Equal(t, []string{"[DEBUG] a: command=<redacted> labels=<redacted> task=web", "[INFO]  b: command=<redacted>", "[INFO]  Task event:", "  msg=",
		"  | ran script sh with arguments <redacted>", "  | <redacted>", "   failed=false"}, got)
}

// FuzzRedact checks that a document stays one, and that a text loses the password of a URL behind it.
func FuzzRedact(f *testing.F) {
	f.Add(`{"a":[{"Meta":{"b":"c"}},"token=\"x"]}`)
	f.Add(`args=["a`)
	f.Add(`a="exec=b" c=exec=d password=&e`)
	f.Fuzz(func(t *testing.T, text string) {
		if got, err := (redactor{}).json([]byte(text)); json.Valid([]byte(text)) {
			require.NoError(t, err)
			assert.True(t, json.Valid(got))
		}
		if !strings.Contains(text, "pl4nted") {
			assert.NotContains(t, redactor{}.text(text+" http://user:pl4nted@host"), "pl4nted")
		}
	})
}
