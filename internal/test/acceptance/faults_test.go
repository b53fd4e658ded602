package acceptance_test

import (
	"bytes"
	"compress/gzip"
	"crypto/tls"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nomad-go/nomad"
	"github.com/nomad-go/nomad/internal/test/acceptance/testkit"
)

// matrixFault is a fault that occurs when a client connects, or when it sends a request.
type matrixFault struct {
	name      string
	connect   func(*faulty)
	request   func(*faulty)
	want      func(kind) string // the outcome
	redirects bool              // it can lead to several requests
	scheme    string            // https if it is one of TLS, which does not end
	opts      []nomad.Option
}

// always is the same outcome for all calls.
func always(want string) func(kind) string { return func(kind) string { return want } }

// byKind has an outcome for each kind of call.
func byKind(object, nothing, endless, frames, raw string) func(kind) string {
	return func(k kind) string { return []string{object, nothing, endless, frames, raw}[k] }
}

func zipped(text string) string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	w.Write([]byte(text))
	w.Close()
	return b.String()
}

// matrixFaults returns all faults of the matrix.
func matrixFaults(t *testing.T) []*matrixFault {
	const (
		invalid = "ErrInvalidResponse"
		large   = "ErrResponseTooLarge"
		ended   = "ErrStreamEnded" // the log was cut
		ok      = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n"
		chunked = ok + "Transfer-Encoding: chunked\r\n\r\n"
	)
	var faults []*matrixFault
	add := func(name string, request func(*faulty), want func(kind) string) *matrixFault {
		faults = append(faults, &matrixFault{name: name, request: request, want: want})
		return faults[len(faults)-1]
	}
	says := func(name, text string, want func(kind) string) *matrixFault {
		return add(name, func(c *faulty) { c.say(text) }, want)
	}
	add("none", func(c *faulty) { c.say(whole("200 OK", "application/json", c.valid)) }, always("ok"))
	cut, tooLarge, bad := byKind(invalid, invalid, ended, invalid, invalid), byKind(large, large, invalid, invalid, "late"), byKind(invalid, invalid, invalid, invalid, "ok")

	// The connection.
	add("closed before the response", func(*faulty) {}, always("unavailable"))
	add("reset before the response", (*faulty).reset, always("unavailable"))
	says("closed in the status line", "HTTP/1.1 2", always("unavailable"))
	says("closed in the headers", "HTTP/1.1 200 OK\r\nContent-Ty", always("unavailable"))
	add("reset in the body", func(c *faulty) {
		c.say(ok + "Content-Length: 1000\r\n\r\n" + `{"`)
		time.Sleep(20 * time.Millisecond)
		c.reset()
	}, cut)
	add("closed when accepted", nil, always("unavailable")).connect = func(*faulty) {}
	add("reset when accepted", nil, always("unavailable")).connect = (*faulty).reset
	add("no response", (*faulty).hang, always("late"))
	for name, start := range map[string]string{
		"no body": ok + "Content-Length: 1000\r\n\r\n", "no chunk": chunked, "an interim response, then nothing": "HTTP/1.1 100 Continue\r\n\r\n",
		"a gzip body that stops": ok + "Content-Encoding: gzip\r\nContent-Length: 1000\r\n\r\n" + zipped("{}")[:12],
	} {
		add(name, func(c *faulty) { c.say(start); c.hang() }, always("late"))
	}
	add("headers that drip", func(c *faulty) { c.say(ok); c.forever("X: y\r\n") }, always("late"))
	add("a body that drips", func(c *faulty) { c.say(chunked); c.forever("1\r\n \r\n") }, always("late"))
	add("a switch of protocols", func(c *faulty) {
		c.say("HTTP/1.1 101 Switching Protocols\r\nUpgrade: x\r\nConnection: Upgrade\r\n\r\n")
		c.hang()
	}, always(invalid))

	// The framing.
	for name, text := range map[string]string{
		"another protocol": "SSH-2.0-OpenSSH_9.6\r\n", "HTTP/2": "\x00\x00\x12\x04\x00\x00\x00\x00\x00", "a TLS alert": "\x15\x03\x01\x00\x02\x02\x16\r\n",
		"bytes without a newline": "hunter2-token", "no status": "HTTP/1.1 OK\r\n\r\n", "a status of 0": "HTTP/1.1 000 No\r\n\r\n",
		"a header line without a colon": ok + "hunter2-token\r\n\r\n", "a length that is a secret": ok + "Content-Length: hunter2-token\r\n\r\n{}",
		"two lengths": ok + "Content-Length: 2\r\nContent-Length: 3\r\n\r\n{}", "an unknown transfer encoding": ok + "Transfer-Encoding: hunter2-token\r\n\r\n{}",
		"a partial response": whole("206 Partial Content", "application/json", `{}`), "a web page": whole("200 OK", "text/html", "<html>hunter2-token</html>"),
		"not gzip": whole("200 OK", "application/json", "hunter2-token", "Content-Encoding: gzip"),
	} {
		says(name, text, always(invalid))
	}
	says("a bad chunk", chunked+"hunter2-token\r\n{}\r\n", cut)
	says("a chunk of a wrong length", chunked+"1\r\n{}\r\n0\r\n\r\n", cut)
	add("cut short", func(c *faulty) { c.say(ok, "Content-Length: 1000\r\n\r\n", c.valid) }, cut)
	add("gzip with a wrong checksum", func(c *faulty) {
		packed := []byte(zipped(c.valid))
		packed[len(packed)-6] ^= 1
		c.say(whole("200 OK", "application/json", string(packed), "Content-Encoding: gzip"))
	}, cut)

	// The length.
	add("endless headers", func(c *faulty) { c.say(ok); c.forever("X: " + strings.Repeat("y", 1<<16) + "\r\n") }, always(large))
	add("an endless line", func(c *faulty) { c.forever(strings.Repeat("y", 1<<16)) }, always(large))
	add("a length of a terabyte", func(c *faulty) {
		c.say(ok, "Content-Length: 1099511627776\r\n\r\n")
		c.forever(strings.Repeat(" ", 1<<16))
	}, tooLarge)
	add("an endless body", func(c *faulty) { c.say(chunked); c.forever("10000\r\n" + strings.Repeat("[", 1<<16) + "\r\n") }, tooLarge)
	bomb := zipped(strings.Repeat(" ", 2<<20))
	add("a decompression bomb", func(c *faulty) {
		c.say(ok, "Content-Encoding: gzip\r\nContent-Length: ", strconv.Itoa(len(bomb)), "\r\n\r\n", bomb)
	}, byKind(large, large, invalid, invalid, "ok"))

	// The content.
	for name, body := range map[string]string{
		"another shape": `"hunter2-token"`, "deep": strings.Repeat(`{"x":`, 100_000),
		"not JSON": "hunter2-token is not JSON", "not UTF-8": "\xff\xfe\xfd",
	} {
		says(name, whole("200 OK", "application/json", body), bad)
	}
	says("empty", whole("200 OK", "application/json", ""), byKind(invalid, "ok", ended, invalid, "unavailable"))
	says("null", whole("200 OK", "application/json", "null"), byKind(invalid, "ok", "ok", "ok", "ok"))
	says("cut in the JSON", whole("200 OK", "application/json", `{"Members":[{"Name":"hunter2-token`), byKind(invalid, invalid, ended, invalid, "ok"))
	add("trailing data", func(c *faulty) { c.say(whole("200 OK", "application/json", c.valid+"hunter2-token")) }, bad)

	// Error responses of agents and proxies.
	for _, row := range []struct{ status, body, want string }{
		{"304 Not Modified", "", "status"},
		{"400 Bad Request", "missing hunter2-token", "ErrInvalidArgument"},
		{"400 Bad Request", "Client sent an HTTP request to an HTTPS server.\n", "scheme"},
		{"401 Unauthorized", "who is hunter2-token?", "ErrPermissionDenied"},
		{"403 Forbidden", "Permission denied", "ErrPermissionDenied"},
		{"403 Forbidden", "ACL token not found: hunter2-token", "ErrInvalidToken ErrPermissionDenied"},
		{"404 Not Found", "", "ErrUnsupported"},
		{"404 Not Found", "no such hunter2-token", "ErrNotFound"},
		{"429 Too Many Requests", "hunter2-token", "ErrTooManyRequests"},
		{"500 Internal Server Error", "a fault: hunter2-token, " + planted, "status"},
		{"500 Internal Server Error", "No cluster leader", "ErrNoLeader"},
		{"500 Internal Server Error", strings.Repeat("long\n\x00", 100_000), "status"},
		{"502 Bad Gateway", "<html>hunter2-token</html>", "unavailable"},
		{"504 Gateway Timeout", "", "unavailable"},
		{"999 Hunter2-token", "", "unavailable"},
	} {
		says("status "+row.status[:3]+" "+row.body[:min(len(row.body), 12)], whole(row.status, "text/plain", row.body), always(row.want))
	}
	add("an endless error body", func(c *faulty) {
		c.say("HTTP/1.1 500 No\r\nConnection: close\r\n\r\n")
		c.forever(strings.Repeat("hunter2-token ", 5000))
	}, always("status"))
	says("a truncated error body", "HTTP/1.1 403 No\r\nContent-Length: 100\r\n\r\nhunter2-tok", always("ErrPermissionDenied"))
	for _, code := range []string{"301", "302", "307", "308"} {
		for _, to := range []string{"http://hunter2-token.invalid/", "/again"} {
			says("a redirect "+code+" to "+to, whole(code+" Elsewhere", "text/plain", "", "Location: "+to), always("ErrRedirect")).redirects = true
		}
	}

	says("a redirect to the web interface", whole("307 Temporary Redirect", "text/plain", "", "Location: /ui/"), always("ErrUnsupported"))

	// TLS.
	pki, other := testkit.NewPKI(t), testkit.NewPKI(t)
	secure := func(name string, config *tls.Config, then func(*faulty), want string) *matrixFault {
		f := add(name, nil, always(want))
		f.scheme, f.opts = "https", []nomad.Option{nomad.WithTLS(nomad.TLS{CAPEM: pki.CAPEM, CertPEM: pki.CertPEM, KeyPEM: nomad.NewSecret(string(pki.KeyPEM)), ServerName: "server.global.nomad"})}
		f.connect = func(c *faulty) {
			if config == nil {
				then(c)
			} else if over := tls.Server(c.Conn, config); over.Handshake() == nil {
				then(&faulty{Conn: over, valid: c.valid})
				over.Close()
			}
		}
		return f
	}
	known, leave := &tls.Config{Certificates: []tls.Certificate{pki.Pair}}, func(*faulty) {}
	secure("no fault with TLS", known, func(c *faulty) { c.readRequest(); c.say(whole("200 OK", "application/json", c.valid)) }, "ok")
	secure("a certificate of another authority", &tls.Config{Certificates: []tls.Certificate{other.Pair}}, leave, "other")
	secure("a certificate of another name", known, leave, "other").opts = []nomad.Option{nomad.WithTLS(nomad.TLS{CAPEM: pki.CAPEM})}
	secure("a client certificate that is refused", &tls.Config{Certificates: known.Certificates, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: other.Pool, MaxVersion: tls.VersionTLS12}, leave, "other")
	secure("an old version", &tls.Config{Certificates: known.Certificates, MaxVersion: tls.VersionTLS11, MinVersion: tls.VersionTLS10}, leave, "other")
	secure("no TLS", nil, func(c *faulty) { c.say("HTTP/1.1 400 Bad Request\r\n\r\n") }, "scheme")
	secure("closed in the handshake", nil, leave, "unavailable")
	secure("no handshake", nil, (*faulty).hang, "unavailable")
	secure("closed after the handshake", known, leave, "unavailable")
	secure("no response over TLS", known, (*faulty).hang, "late")
	return faults
}
