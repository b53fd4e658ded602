package nomad_test

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"io/fs"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

const serverName = "server.global.nomad" // in the certificates of newPKI

// tlsServer starts a server that requires a certificate of the authority. Each request needs a new connection.
func tlsServer(t *testing.T, config func() *tls.Config, handle func(*tls.ConnectionState)) string {
	t.Helper()
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		handle(r.TLS)
		w.Header().Set("Connection", "close")
		fmt.Fprint(w, "[]")
	}))
	first := config()
	first.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) { return config(), nil }
	server.TLS = first
	server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelInfo)
	server.StartTLS()
	t.Cleanup(server.Close)
	return server.URL
}

// mutual returns what a server has whose clients need a certificate.
func mutual(pki testkit.PKI) *tls.Config {
	return &tls.Config{Certificates: []tls.Certificate{pki.Pair}, ClientCAs: pki.Pool, ClientAuth: tls.RequireAndVerifyClientCert}
}

// withNegativeSerial returns the certificate of an authority with another serial number. The signature does not fit any
// more, but that of a trusted authority is not verified.
func withNegativeSerial(t *testing.T, authority []byte) string {
	t.Helper()
	block, _ := pem.Decode(authority)
	der := bytes.Replace(block.Bytes, []byte{0xa0, 3, 2, 1, 2, 2, 1, 1}, []byte{0xa0, 3, 2, 1, 2, 2, 1, 0x81}, 1)
	_, err := x509.ParseCertificate(der)
	require.ErrorContains(t, err, "negative serial number")
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
}

// TestFormsOfPEM makes connections with certificates and keys as editors, shells and other systems save them.
func TestFormsOfPEM(t *testing.T) {
	pki, other := testkit.NewPKI(t), testkit.NewPKI(t)
	address := tlsServer(t, func() *tls.Config { return mutual(pki) }, func(*tls.ConnectionState) {})
	for name, form := range map[string]func(string) string{
		"as it is":                 func(s string) string { return s },
		"line ends of Windows":     func(s string) string { return strings.ReplaceAll(s, "\n", "\r\n") },
		"line ends of an old Mac":  func(s string) string { return strings.ReplaceAll(s, "\n", "\r") },
		"a byte order mark":        func(s string) string { return "\ufeff" + s },
		"UTF-16":                   utf16,
		"one line":                 func(s string) string { return strings.ReplaceAll(s, "\n", " ") },
		"escaped line breaks":      func(s string) string { return strings.ReplaceAll(s, "\n", `\n`) },
		"a string of JSON":         func(s string) string { return strconv.Quote(strings.ReplaceAll(s, "\n", "\r\n")) },
		"escaped twice":            func(s string) string { return strconv.Quote(strconv.Quote(s)) },
		"in single quotes":         func(s string) string { return "'" + s + "'" },
		"indented":                 func(s string) string { return "  " + strings.ReplaceAll(s, "\n", "\n  ") },
		"no line break at its end": strings.TrimSpace,
		"text around it":           func(s string) string { return "Bag Attributes: a\n---\n" + s + "\n---\n" },
	} {
		t.Run(name, func(t *testing.T) {
			ca, cert, key := testkit.WriteFile(t, form(string(pki.CAPEM))), testkit.WriteFile(t, form(string(pki.CertPEM))), testkit.WriteFile(t, form(string(pki.KeyPEM)))
			client := testkit.NewClient(t, nomad.WithAddress(address), nomad.WithTLS(nomad.TLS{CAFile: ca, CertFile: cert, KeyFile: key, ServerName: serverName}))
			_, err := client.Agent.Servers(t.Context())
			assert.NoError(t, err)
		})
	}
	for name, bundle := range map[string]string{
		"joined without a line break": strings.TrimSpace(string(other.CAPEM)) + string(pki.CAPEM),
		"a negative serial number":    string(other.CAPEM) + withNegativeSerial(t, pki.CAPEM),
		"with the client's key":       string(pki.KeyPEM) + string(pki.CAPEM),
	} {
		t.Run(name, func(t *testing.T) {
			for _, config := range []nomad.TLS{{CAFile: testkit.WriteFile(t, bundle)}, {CAPEM: []byte(bundle)}, {CADir: filepath.Dir(testkit.WriteFile(t, bundle))}} {
				config.CertFile, config.KeyFile, config.ServerName = pki.CertFile, pki.KeyFile, serverName
				_, err := testkit.NewClient(t, nomad.WithAddress(address), nomad.WithTLS(config)).Agent.Servers(t.Context())
				assert.NoError(t, err)
			}
		})
	}
}

// TestFoldersOfAuthorities uses folders as package managers and Kubernetes make them.
func TestFoldersOfAuthorities(t *testing.T) {
	pki := testkit.NewPKI(t)
	address := tlsServer(t, func() *tls.Config { return mutual(pki) }, func(*tls.ConnectionState) {})
	folder := t.TempDir()
	write := func(name string, content []byte, mode os.FileMode) {
		path := filepath.Join(folder, name)
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
		require.NoError(t, os.WriteFile(path, content, mode))
	}
	write("..2024_01_01/ca.crt", pki.CAPEM, 0o600)
	write("README", []byte("The authorities of our clusters.\n"), 0o600)
	write("old.crl", []byte("-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n"), 0o600)
	write("secret.pem", testkit.NewPKI(t).CAPEM, 0)
	link := filepath.Join(t.TempDir(), "link")
	for path, target := range map[string]string{
		filepath.Join(folder, "..data"): "..2024_01_01", filepath.Join(folder, "ca.crt"): "..data/ca.crt",
		filepath.Join(folder, "gone.pem"): "nowhere", link: folder,
	} {
		err := os.Symlink(target, path)
		if err != nil && runtime.GOOS == "windows" {
			t.Skip("a symbolic link needs a privilege on Windows:", err)
		}
		require.NoError(t, err)
	}
	for _, path := range []string{pki.CAFile, folder, link} {
		clearEnvironment(t)
		for name, value := range map[string]string{"NOMAD_CAPATH": path, "NOMAD_CLIENT_CERT": pki.CertFile, "NOMAD_CLIENT_KEY": pki.KeyFile, "NOMAD_TLS_SERVER_NAME": serverName} {
			t.Setenv(name, value)
		}
		for _, opt := range []nomad.Option{
			nomad.FromEnvironment(), nomad.WithTLS(nomad.TLS{CADir: path, CertFile: pki.CertFile, KeyFile: pki.KeyFile, ServerName: serverName}),
		} {
			_, err := testkit.NewClient(t, opt, nomad.WithAddress(address)).Agent.Servers(t.Context())
			assert.NoError(t, err)
		}
	}
	require.NoError(t, os.Remove(filepath.Join(folder, "ca.crt")))
	require.NoError(t, os.Remove(filepath.Join(folder, "secret.pem")))
	_, err := nomad.NewClient(nomad.WithTLS(nomad.TLS{CADir: link}))
	assert.EqualError(t, err, "nomad: WithTLS: CADir: no file in "+link+" can be read and has a PEM certificate")

	// The nomad command reads the subfolders of NOMAD_CAPATH, and nothing there if NOMAD_CACERT is set.
	_, err = testkit.NewClient(t, nomad.FromEnvironment(), nomad.WithAddress(address)).Agent.Servers(t.Context())
	assert.NoError(t, err)
	t.Setenv("NOMAD_CACERT", testkit.NewPKI(t).CAFile)
	_, err = testkit.NewClient(t, nomad.FromEnvironment(), nomad.WithAddress(address), nomad.WithRetries(0)).Agent.Servers(t.Context())
	assert.ErrorContains(t, err, "signed by unknown authority")
}

// TestBadPEM checks that an error names the field or variable, the file and the reason, and shows nothing of the content.
func TestBadPEM(t *testing.T) {
	pki, other := testkit.NewPKI(t), testkit.NewPKI(t)
	ca, cert, key := string(pki.CAPEM), string(pki.CertPEM), string(pki.KeyPEM)
	block, _ := pem.Decode(pki.KeyPEM)
	certBlock, _ := pem.Decode(pki.CertPEM)
	locked := func(kind string) string {
		return strings.NewReplacer("PRIVATE", kind+" PRIVATE", "MIG", "AAA").Replace(key)
	}
	variables := map[string]string{"CAFile": "NOMAD_CACERT", "CertFile": "NOMAD_CLIENT_CERT", "KeyFile": "NOMAD_CLIENT_KEY"}
	for _, test := range []struct{ name, field, content, err string }{
		{"an encrypted key", "KeyFile", locked("ENCRYPTED"), "want a PEM key, this is a key with a password"},
		{"an old encrypted key", "KeyFile", strings.Replace(locked("EC"), "\n", "\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n", 1), "want a PEM key, this is a key with a password"},
		{"an OpenSSH key", "KeyFile", locked("OPENSSH"), "want a PEM key, this is an OpenSSH key"},
		{"a DER key", "KeyFile", string(block.Bytes), "want a PEM key, this is binary, such as DER"},
		{"an empty key", "KeyFile", "", "want a PEM key, this is empty"},
		{"a certificate as key", "KeyFile", cert, "want a PEM key, this is a certificate"},
		{"the key of another certificate", "KeyFile", string(other.KeyPEM), "tls: private key does not match public key"},
		{"a cut key", "KeyFile", key[:100], "tls: failed to find any PEM data in key input"},
		{"a key as certificate", "CertFile", key, "want a PEM certificate, this is a private key"},
		{"an empty certificate", "CertFile", "\n", "want a PEM certificate, this is empty"},
		{"a cut chain", "CertFile", cert + ca[:200], "a certificate in it is cut or damaged"},
		{"a cut authority", "CAFile", ca + ca[:200], "a certificate in it is cut or damaged"},
		{"a damaged authority", "CAFile", ca + strings.Replace(ca, "M", "!", 1), "a certificate in it is cut or damaged"},
		{"a DER authority", "CAFile", string(certBlock.Bytes), "want a PEM certificate, this is binary, such as DER"},
		{"PKCS #7", "CAFile", "-----BEGIN PKCS7-----\nAAAA\n-----END PKCS7-----\n", "want a PEM certificate, this is PEM of another kind"},
		{"a certificate from a Kubernetes secret", "CAFile", base64.StdEncoding.EncodeToString(pki.CAPEM), "want a PEM certificate, this is in base64"},
		{"a certificate that cannot be parsed", "CAFile", ca + "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n", "certificate 2: x509: malformed certificate"},
	} {
		t.Run(test.name, func(t *testing.T) {
			clearEnvironment(t)
			config, path := nomad.TLS{CAFile: pki.CAFile, CertFile: pki.CertFile, KeyFile: pki.KeyFile}, testkit.WriteFile(t, test.content)
			*map[string]*string{"CAFile": &config.CAFile, "CertFile": &config.CertFile, "KeyFile": &config.KeyFile}[test.field] = path
			for name, value := range map[string]string{"CAFile": config.CAFile, "CertFile": config.CertFile, "KeyFile": config.KeyFile} {
				t.Setenv(variables[name], value)
			}
			_, err := nomad.NewClient(nomad.WithTLS(config))
			assert.EqualError(t, err, "nomad: WithTLS: "+test.field+": "+path+": "+test.err)
			_, err = nomad.NewClient(nomad.FromEnvironment())
			assert.EqualError(t, err, "nomad: "+variables[test.field]+": "+path+": "+test.err)
		})
	}
	_, err := nomad.NewClient(nomad.WithTLS(nomad.TLS{CertPEM: pki.CertPEM, KeyPEM: nomad.NewSecret(string(other.KeyPEM))}))
	assert.EqualError(t, err, "nomad: WithTLS: KeyPEM: tls: private key does not match public key")
}

// TestMissingFileOfTask has a path with the ID of an allocation, which looks like a token. On
// Windows, no slash precedes that ID.
func TestMissingFileOfTask(t *testing.T) {
	path := filepath.Join(t.TempDir(), "alloc", "3f2a91c0-59c4-e6aa-7b1d-0c8e5d4f6a21", "secrets", "nomad_token")
	_, err := nomad.NewClient(nomad.WithTokenFile(path))
	assert.ErrorContains(t, err, "nomad: WithTokenFile: open "+path+": ")

	encoded, err := json.Marshal(nomad.TLS{CAFile: path})
	require.NoError(t, err)
	var decoded nomad.TLS
	require.NoError(t, json.Unmarshal(encoded, &decoded))
	assert.Equal(t, path, decoded.CAFile)
}

// optionsForFile returns each way of giving a Client a token or a certificate in the file at path.
func optionsForFile(t *testing.T, path string) map[string]nomad.Option {
	pki := testkit.NewPKI(t)
	clearEnvironment(t)
	t.Setenv("NOMAD_CACERT", path)
	return map[string]nomad.Option{
		"WithTokenFile": nomad.WithTokenFile(path),
		"CAFile":        nomad.WithTLS(nomad.TLS{CAFile: path}),
		"CADir":         nomad.WithTLS(nomad.TLS{CADir: path}),
		"CertFile":      nomad.WithTLS(nomad.TLS{CertFile: path, KeyFile: pki.KeyFile}),
		"KeyFile":       nomad.WithTLS(nomad.TLS{CertFile: pki.CertFile, KeyFile: path}),
		"NOMAD_CACERT":  nomad.FromEnvironment(),
	}
}

func TestErrorOfMissingFile(t *testing.T) {
	for name, option := range optionsForFile(t, filepath.Join(t.TempDir(), "missing")) {
		_, err := nomad.NewClient(option)
		assert.ErrorIs(t, err, nomad.ErrInvalidArgument, name)
		assert.ErrorIs(t, err, fs.ErrNotExist, name)
		assert.NotErrorIs(t, err, fs.ErrPermission, name)
		assert.NotErrorAs(t, err, new(*fs.PathError), "%s: a cause can hold a secret", name)
	}
	for name, option := range optionsForFile(t, testkit.WriteFile(t, "wrong content")) {
		_, err := nomad.NewClient(option)
		assert.ErrorIs(t, err, nomad.ErrInvalidArgument, name)
		assert.NotErrorIs(t, err, fs.ErrNotExist, name)
	}
}

// TestErrorOfForbiddenFile skips its checks for users who can read every file, such as root.
func TestErrorOfForbiddenFile(t *testing.T) {
	path := testkit.WriteFile(t, firstToken)
	require.NoError(t, os.Chmod(path, 0o200))
	if _, err := os.ReadFile(path); err == nil {
		t.Skip("this user can read a file without the permission to read it")
	}
	for name, option := range optionsForFile(t, path) {
		_, err := nomad.NewClient(option)
		assert.ErrorIs(t, err, nomad.ErrInvalidArgument, name)
		assert.ErrorIs(t, err, fs.ErrPermission, name)
		assert.NotErrorIs(t, err, fs.ErrNotExist, name)
	}
}

// TestTokenInTwiceEscapedQuotes has a token after two or more backslashes, which Windows takes for
// a network path. The test does not open that path, because Windows would look for such a host.
func TestTokenInTwiceEscapedQuotes(t *testing.T) {
	for _, quote := range []string{`\\"`, `\\\"`, `\\'`, `\\u0022`} {
		encoded, err := json.Marshal(nomad.TLS{KeyFile: quote + firstToken + quote})
		require.NoError(t, err)
		assert.NotContains(t, string(encoded), firstToken)
	}
}

// TestContentInPlaceOfPath passes a token, a certificate and a key where a path belongs.
func TestContentInPlaceOfPath(t *testing.T) {
	pki := testkit.NewPKI(t)
	for name, content := range map[string]string{
		"a token": firstToken, "a workload identity": identity, "a key": string(pki.KeyPEM), "a certificate": string(pki.CertPEM),
		"a key on one line": strings.ReplaceAll(string(pki.KeyPEM), "\n", " "), "a key in base64": "LS0tLS1CRUdJTiBQUklWQVRFIEtFWS0tLS0t",
		"a token in escaped quotes": `\"` + firstToken + `\"`,
	} {
		for variable, config := range map[string]nomad.TLS{
			"NOMAD_CACERT": {CAFile: content}, "NOMAD_CAPATH": {CADir: content},
			"NOMAD_CLIENT_CERT": {CertFile: content, KeyFile: pki.KeyFile}, "NOMAD_CLIENT_KEY": {CertFile: pki.CertFile, KeyFile: content},
		} {
			t.Run(variable+" is "+name, func(t *testing.T) {
				clearEnvironment(t)
				t.Setenv("NOMAD_CLIENT_CERT", config.CertFile)
				t.Setenv("NOMAD_CLIENT_KEY", config.KeyFile)
				t.Setenv(variable, content)
				_, fromVariable := nomad.NewClient(nomad.FromEnvironment())
				assert.ErrorContains(t, fromVariable, "nomad: "+variable+": want the path of a file, not its content: ")
				_, fromField := nomad.NewClient(nomad.WithTLS(config))
				assert.ErrorContains(t, fromField, ": want the path of a file, not its content: ")
				_, fromToken := nomad.NewClient(nomad.WithTokenFile(content))
				assert.ErrorContains(t, fromToken, "nomad: WithTokenFile: want the path of a file, not its content: ")

				encoded, err := json.Marshal(config)
				require.NoError(t, err)
				var log strings.Builder
				logJSON(&log, "tls", config, &config)
				shown := fmt.Sprintf("%v %v %v %s %v %+v %#v %s", fromVariable, fromField, fromToken, encoded, config, &config, config, log.String())
				for i := 0; i+12 < len(content); i += 6 {
					require.NotContains(t, shown, content[i:i+12])
				}
			})
		}
	}
}

// TestTLSDoesNotShowPEM prints, encodes and logs a TLS.
func TestTLSDoesNotShowPEM(t *testing.T) {
	pki := testkit.NewPKI(t)
	config := nomad.TLS{CAFile: "ca.pem", CAPEM: pki.CAPEM, CertPEM: pki.CertPEM, KeyPEM: nomad.NewSecret(string(pki.KeyPEM))}
	const want = `{"ca_file":"ca.pem","key_pem":"<redacted>","ca_pem":"<redacted>","cert_pem":"<redacted>"}`
	encoded, err := json.Marshal(config)
	require.NoError(t, err)
	assert.JSONEq(t, want, string(encoded))
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x"} {
		assert.JSONEq(t, want, fmt.Sprintf(verb, config))
		assert.JSONEq(t, want, fmt.Sprintf(verb, &config))
	}
	var log strings.Builder
	logJSON(&log, "tls", config, &config)
	assert.Equal(t, 6, strings.Count(log.String(), "<redacted>"))
	assert.NotContains(t, log.String(), "BEGIN")
}

// TestTLSFilesThatChange replaces the files of a Client one after the other. As long as they cannot be used, connections
// have the previous certificates and resume their TLS session.
func TestTLSFilesThatChange(t *testing.T) {
	first, second := testkit.NewPKI(t), testkit.NewPKI(t)
	second.Pool.AppendCertsFromPEM(first.CAPEM)
	var seen *tls.ConnectionState
	address := tlsServer(t, func() *tls.Config {
		config := mutual(first)
		config.ClientCAs = second.Pool
		return config
	}, func(state *tls.ConnectionState) { seen = state })
	files := nomad.TLS{CAFile: testkit.WriteFile(t, string(first.CAPEM)), CertFile: testkit.WriteFile(t, string(first.CertPEM)), KeyFile: testkit.WriteFile(t, string(first.KeyPEM)), ServerName: serverName}
	client := testkit.NewClient(t, nomad.WithAddress(address), nomad.WithTLS(files))
	both := string(first.CAPEM) + string(second.CAPEM)
	for _, step := range []struct {
		name, path, content string
		resumes             bool
		cert                []byte
	}{
		{"the first connection", files.CAFile, string(first.CAPEM), false, first.CertPEM},
		{"nothing changed", files.CAFile, string(first.CAPEM), true, first.CertPEM},
		{"no authority", files.CAFile, "", true, first.CertPEM},
		{"a cut authority", files.CAFile, both[:len(both)-100], true, first.CertPEM},
		{"another cut authority", files.CAFile, string(second.CAPEM) + both[:100], true, first.CertPEM},
		{"two authorities", files.CAFile, both, false, first.CertPEM},
		{"a cut chain", files.CertFile, string(second.CertPEM) + both[:100], true, first.CertPEM},
		{"no certificate", files.CertFile, "", true, first.CertPEM},
		{"neither certificate nor key", files.KeyFile, "", true, first.CertPEM},
		{"a certificate without its key", files.CertFile, string(second.CertPEM), true, first.CertPEM},
		{"a cut key", files.KeyFile, string(second.KeyPEM[:100]), true, first.CertPEM},
		{"the key", files.KeyFile, string(second.KeyPEM), false, second.CertPEM},
		{"nothing changed again", files.KeyFile, string(second.KeyPEM), true, second.CertPEM},
	} {
		require.NoError(t, os.WriteFile(step.path, []byte(step.content), 0o600))
		_, err := client.Agent.Servers(t.Context())
		require.NoError(t, err, step.name)
		assert.Equal(t, step.resumes, seen.DidResume, step.name)
		assert.Equal(t, string(step.cert), string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: seen.PeerCertificates[0].Raw})), step.name)
	}
}

// TestRefusedCertificateIsRetried replaces the certificates of the agent before those of the Client, so that one handshake
// fails.
func TestRefusedCertificateIsRetried(t *testing.T) {
	first, second := testkit.NewPKI(t), testkit.NewPKI(t)
	address := tlsServer(t, func() *tls.Config { return mutual(second) }, func(*tls.ConnectionState) {})
	files := nomad.TLS{CAFile: first.CAFile, CertFile: first.CertFile, KeyFile: first.KeyFile, ServerName: serverName}
	attempts := 0
	client := testkit.NewClient(t, nomad.WithAddress(address), nomad.WithTLS(files), nomad.WithTransport(func(next http.RoundTripper) http.RoundTripper {
		return testkit.RoundTripper(func(r *http.Request) (*http.Response, error) {
			attempts++
			res, err := next.RoundTrip(r)
			if err != nil {
				assert.ErrorContains(t, err, "certificate")
				for path, content := range map[string][]byte{files.CAFile: second.CAPEM, files.CertFile: second.CertPEM, files.KeyFile: second.KeyPEM} {
					assert.NoError(t, os.WriteFile(path, content, 0o600))
				}
			}
			return res, err
		})
	}))
	_, err := client.Agent.Servers(t.Context())
	assert.NoError(t, err)
	assert.Equal(t, 2, attempts)
}

// TestNamesOfOtherRegions verifies a server of another region than that of TLS.ServerName, as package survey does.
func TestNamesOfOtherRegions(t *testing.T) {
	pki := testkit.NewPKI(t)
	server := httptest.NewUnstartedServer(testkit.Responding(http.StatusOK, "application/json", "[]"))
	server.TLS = &tls.Config{Certificates: []tls.Certificate{pki.Pair}}
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	for name, isNomads := range map[string]bool{"server.eu.nomad": true, "client.eu.nomad": true, "agent.example": false} {
		client := testkit.NewClient(t, nomad.WithAddress(server.URL), nomad.WithTLS(nomad.TLS{CAPEM: pki.CAPEM, ServerName: name}))
		_, err := client.Agent.Servers(t.Context())
		assert.ErrorContains(t, err, "certificate is valid for server.global.nomad")
		copied, err := client.With(nomad.WithServerName("server.global.nomad"))
		require.NoError(t, err)
		_, err = copied.Agent.Servers(t.Context())
		assert.Equal(t, isNomads, err == nil, err)
	}
}

// TestZone connects to an IPv6 address with a zone, which no certificate has.
func TestZone(t *testing.T) {
	listener, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		t.Skip("IPv6 is not available: ", err)
	}
	server := httptest.NewUnstartedServer(testkit.Responding(http.StatusOK, "application/json", "[]"))
	server.Listener.Close()
	server.Listener = listener
	server.StartTLS() // with a certificate for ::1
	defer server.Close()
	interfaces, err := net.Interfaces()
	require.NoError(t, err)
	loopback := slices.IndexFunc(interfaces, func(i net.Interface) bool { return i.Flags&net.FlagLoopback != 0 })
	address := strings.Replace(server.URL, "::1", "::1%25"+url.PathEscape(interfaces[loopback].Name), 1)
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	client := testkit.NewClient(t, nomad.WithAddress(address), nomad.WithTLS(nomad.TLS{CAPEM: certificate}))
	_, err = client.Agent.Servers(t.Context())
	assert.NoError(t, err)
}

const (
	firstToken  = "6d616e61-6765-6d65-6e74-20746f6b656e"
	secondToken = "0B0CE3D4-93D3-4bb1-9ea8-1f3fd25a4d31"
	identity    = "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJhIn0.c2lnbmF0dXJl"
)

// utf16 encodes ASCII as Windows does.
func utf16(text string) string {
	var b strings.Builder
	b.WriteString("\xff\xfe")
	for _, char := range []byte(text) {
		b.Write([]byte{char, 0})
	}
	return b.String()
}

// TestTokens passes tokens as people save and paste them, in each way that there is.
func TestTokens(t *testing.T) {
	const command = "Accessor ID  = 5b7fd453-d3f7-6814-81dc-fcfe6daedea5\nSecret ID    = " + firstToken + "\nName         = ops\n"
	for _, test := range []struct{ name, text, want, err string }{
		{name: "as it is", text: firstToken, want: firstToken},
		{name: "a workload identity", text: identity, want: identity},
		{name: "another string", text: "a+b/c==", want: "a+b/c=="},
		{name: "a line break", text: firstToken + "\r\n", want: firstToken},
		{name: "spaces", text: " " + firstToken + "\t ", want: firstToken},

		{name: "double quotes", text: `"` + firstToken + `"`, err: "in quotes"},
		{name: "single quotes", text: "'" + firstToken + "'\n", err: "in quotes"},
		{name: "a variable", text: "NOMAD_TOKEN=" + firstToken, err: "the line of a script"},
		{name: "an exported variable", text: "export NOMAD_TOKEN='" + firstToken + "'\n", err: "the line of a script"},
		{name: "JSON", text: "{\n  \"AccessorID\": \"x\",\n  \"SecretID\": \"" + firstToken + "\"\n}\n", err: "JSON"},
		{name: "a table", text: command, err: "the table of a command"},
		{name: "a header", text: "Bearer " + identity, err: "several words"},
		{name: "two tokens", text: firstToken + "\n" + secondToken, err: "several words"},
		{name: "a part", text: firstToken[:30], err: "cut"},
		{name: "a part of a workload identity", text: identity[:30], err: "cut"},
		{name: "a key", text: "-----BEGIN EC PRIVATE KEY-----\nMHc", err: "a private key"},
	} {
		t.Run(test.name, func(t *testing.T) {
			clearEnvironment(t)
			t.Setenv("NOMAD_TOKEN", test.text)
			path := testkit.WriteFile(t, test.text)
			for source, opt := range map[string]nomad.Option{
				"WithToken":              nomad.WithToken(test.text),
				"NOMAD_TOKEN":            nomad.FromEnvironment(),
				"WithTokenFile: " + path: nomad.WithTokenFile(path),
			} {
				if test.err != "" {
					_, err := nomad.NewClient(opt)
					assert.EqualError(t, err, "nomad: "+source+": want the secret ID of a token, this is "+test.err)
					continue
				}
				assert.Equal(t, test.want, headersOf(t, opt).Get("X-Nomad-Token"), source)
			}
		})
	}
}

// TestTokenFilesOfEditors reads token files with what editors and shells add.
func TestTokenFilesOfEditors(t *testing.T) {
	for name, content := range map[string]string{
		"a byte order mark": "\ufeff" + firstToken + "\r\n", "UTF-16": utf16(firstToken + "\r\n"),
	} {
		assert.Equal(t, firstToken, headersOf(t, nomad.WithTokenFile(testkit.WriteFile(t, content))).Get("X-Nomad-Token"), name)
	}
	path := testkit.WriteFile(t, "")
	_, err := nomad.NewClient(nomad.WithTokenFile(path))
	assert.EqualError(t, err, "nomad: WithTokenFile: "+path+": want the secret ID of a token, this is empty")
}

// TestTokenFileThatChanges replaces the token of a Client while an agent accepts one token only.
func TestTokenFileThatChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sent []string
		var log strings.Builder
		accepted, path := firstToken, testkit.WriteFile(t, firstToken)
		client := testkit.NewClient(t, nomad.WithTokenFile(path), nomad.WithLogger(slog.New(slog.NewTextHandler(&log, nil))),
			testkit.WithResponses(func(r *http.Request) (int, http.Header, string) {
				token := r.Header.Get("X-Nomad-Token")
				if sent = append(sent, token); token != accepted {
					return http.StatusForbidden, nil, "Permission denied"
				}
				return http.StatusOK, nil, "[]"
			}))
		for _, step := range []struct {
			name, accepted, file string
			after                time.Duration
			sent                 []string
			err                  error
			warnings             int
		}{
			{"nothing changed", firstToken, firstToken, 0, []string{firstToken}, nil, 0},
			{"an empty file", firstToken, "", time.Second, []string{firstToken}, nil, 1},
			{"a part of the token", firstToken, secondToken[:20], time.Second, []string{firstToken}, nil, 1},
			{"a part, when the token has expired", secondToken, secondToken[:20], 0, []string{firstToken}, nomad.ErrPermissionDenied, 1},
			{"the new token, read when the agent refuses the old one", secondToken, secondToken, 0, []string{firstToken, secondToken}, nil, 1},
			{"the new token again", secondToken, secondToken, 0, []string{secondToken}, nil, 1},
			{"another token, after a second", firstToken, firstToken + "\n", time.Second, []string{firstToken}, nil, 1},
			{"a token that is refused", firstToken, secondToken, time.Second, []string{secondToken}, nomad.ErrPermissionDenied, 1},
			{"an empty file again", secondToken, "", time.Second, []string{secondToken}, nil, 2},
		} {
			accepted, sent = step.accepted, nil
			require.NoError(t, os.WriteFile(path, []byte(step.file), 0o600))
			time.Sleep(step.after)
			_, err := client.Agent.Servers(t.Context())
			assert.ErrorIs(t, err, step.err, step.name)
			assert.Equal(t, step.sent, sent, step.name)
			assert.Equal(t, step.warnings, strings.Count(log.String(), "level=WARN"), step.name)
		}
		assert.Contains(t, log.String(), strings.ReplaceAll(path, `\`, `\\`))
		assert.NotContains(t, log.String(), secondToken[:8])
	})
}

// writeZeros creates a file of the given size, which takes no space on most file systems.
func writeZeros(t *testing.T, path string, size int64) string {
	t.Helper()
	require.NoError(t, os.WriteFile(path, nil, 0o600))
	require.NoError(t, os.Truncate(path, size))
	return path
}

func TestFilesHaveALimit(t *testing.T) {
	pki := testkit.NewPKI(t)
	large := writeZeros(t, filepath.Join(t.TempDir(), "large"), 4<<20+1)
	for name, opt := range map[string]nomad.Option{
		"WithTokenFile":     nomad.WithTokenFile(large),
		"WithTLS: CAFile":   nomad.WithTLS(nomad.TLS{CAFile: large}),
		"WithTLS: CADir":    nomad.WithTLS(nomad.TLS{CADir: large}),
		"WithTLS: CertFile": nomad.WithTLS(nomad.TLS{CertFile: large, KeyFile: pki.KeyFile}),
		"WithTLS: KeyFile":  nomad.WithTLS(nomad.TLS{CertFile: pki.CertFile, KeyFile: large}),
	} {
		_, err := nomad.NewClient(opt)
		assert.EqualError(t, err, "nomad: "+name+": read "+large+": the file is too large: the limit is 4 MiB")
	}
}

func TestLargeFileAmongAuthorities(t *testing.T) {
	pki := testkit.NewPKI(t)
	address := tlsServer(t, func() *tls.Config { return mutual(pki) }, func(*tls.ConnectionState) {})
	folder := t.TempDir()
	large := writeZeros(t, filepath.Join(folder, "backup.snap"), 20<<20)
	opt := nomad.WithTLS(nomad.TLS{CADir: folder, CertFile: pki.CertFile, KeyFile: pki.KeyFile, ServerName: serverName})
	_, err := nomad.NewClient(opt)
	assert.ErrorContains(t, err, "has a PEM certificate; "+large+" is larger than the limit of 4 MiB")

	require.NoError(t, os.WriteFile(filepath.Join(folder, "ca.pem"), pki.CAPEM, 0o600))
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	client := testkit.NewClient(t, nomad.WithAddress(address), opt)
	runtime.ReadMemStats(&after)
	assert.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(4<<20), "the large file is not read")
	_, err = client.Agent.Servers(t.Context())
	assert.NoError(t, err)
}
