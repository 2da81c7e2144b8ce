package setup

import (
	"bytes"
	"context"
	"encoding/base32"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"regexp"
	"strings"

	"golang.org/x/term"

	"github.com/coatcheck/coatcheck/sidecar/internal/command"
	"github.com/coatcheck/coatcheck/sidecar/internal/fsutil"
)

// token is all that a new host needs. Operators store it, so the CBOR keys are permanent.
type token struct {
	ClusterID string   `cbor:"1,keyasint,omitempty"`
	Secrets   []string `cbor:"2,keyasint,omitempty"` // the active one first
	Servers   []string `cbor:"3,keyasint,omitempty"` // peer addresses
	TLSMode   string   `cbor:"4,keyasint,omitempty"` // empty without certificates
}

// A token is the prefix, followed by its CBOR and a CRC-32 in base32, which a double click selects whole.
const tokenPrefix = "coatcheck1"

var tokenEncoding = base32.StdEncoding.WithPadding(base32.NoPadding)

func (t token) encode() string {
	payload := command.AppendCBOR(nil, &t)
	return tokenPrefix + tokenEncoding.EncodeToString(binary.BigEndian.AppendUint32(payload, crc32.ChecksumIEEE(payload)))
}

const tokenAdvice = `"sudo coatcheck cluster token" prints it on any node of the cluster`

// The errors never quote the input, which may be most of a token.
var (
	errEmptyToken     = errors.New("the token is empty; " + tokenAdvice)
	errNoToken        = errors.New("that is not a token, which starts with " + tokenPrefix + "; " + tokenAdvice)
	errTruncatedToken = errors.New("the token is truncated or altered; copy the whole line. " + tokenAdvice)
)

var tokenPattern = regexp.MustCompile(tokenPrefix + "[A-Z2-7]+")

// parseToken ignores white space, which terminals and editors add anywhere in a long line, and what was
// copied with the token, such as quotes or a prompt.
func parseToken(text string) (t token, err error) {
	text = strings.Join(strings.Fields(strings.TrimPrefix(text, "\ufeff")), "")
	found := tokenPattern.FindString(text)
	switch {
	case text == "":
		return t, errEmptyToken
	case found == "" && !strings.HasPrefix(tokenPrefix, text):
		return t, errNoToken
	}
	decoded, err := tokenEncoding.DecodeString(strings.TrimPrefix(found, tokenPrefix))
	end := len(decoded) - crc32.Size
	if err != nil || end < 0 || binary.BigEndian.Uint32(decoded[end:]) != crc32.ChecksumIEEE(decoded[:end]) {
		return t, errTruncatedToken
	}
	if _, err := command.DecodeCBOR(decoded[:end], &t); err != nil || len(t.Secrets) == 0 || len(t.Servers) == 0 {
		return t, errTruncatedToken
	}
	return t, nil
}

func (t token) secretFileText() []byte { return []byte(strings.Join(t.Secrets, "\n") + "\n") }

// terminalOf returns the descriptor of a terminal.
func terminalOf(in io.Reader) (fd int, isTerminal bool) {
	f, isFile := in.(*os.File)
	if !isFile {
		return 0, false
	}
	return int(f.Fd()), term.IsTerminal(int(f.Fd()))
}

const maxTokenBytes = 64 << 10

// readToken reads a pipe or a file to its end, and a terminal without echo.
func readToken(ctx context.Context, in io.Reader, prompt io.Writer) (token, error) {
	read := func() ([]byte, error) { return io.ReadAll(io.LimitReader(in, maxTokenBytes)) }
	if fd, isTerminal := terminalOf(in); isTerminal {
		state, err := term.GetState(fd)
		if err != nil {
			return token{}, err
		}
		defer term.Restore(fd, state) //nolint:errcheck // after Ctrl-C; it fails only if the terminal is gone
		defer fmt.Fprintln(prompt)
		fmt.Fprint(prompt, `Paste the line from "sudo coatcheck cluster token" (it is not shown): `)
		read = func() ([]byte, error) { return readHidden(fd, prompt) }
	}
	var text []byte
	done := make(chan error, 1)
	go func() {
		var err error
		text, err = read()
		done <- err
	}()
	select {
	case <-ctx.Done():
		return token{}, errInterrupted
	case err := <-done:
		if err != nil && !errors.Is(err, io.EOF) {
			return token{}, fmt.Errorf("read the token: %w", err)
		}
		return parseToken(string(text))
	}
}

// readHidden reads lines until they make a token, because the shell would show and remember the rest of a paste.
func readHidden(fd int, prompt io.Writer) (text []byte, err error) {
	for {
		line, err := term.ReadPassword(fd)
		isBlank := len(bytes.TrimSpace(line)) == 0
		if err != nil || isBlank && len(text) > 0 {
			return text, err
		}
		if isBlank {
			continue
		}
		isFirst := len(text) == 0
		text = append(text, line...)
		if _, err := parseToken(string(text)); err == nil {
			return text, nil
		}
		if isFirst {
			fmt.Fprint(prompt, "\nThat is not a whole token. Paste the rest, or press Enter to stop: ")
		}
	}
}

// Token returns the line with which a host joins this node's cluster. It contains the secret.
func Token(options Options) (string, error) {
	h, err := loadHost(options)
	if err != nil {
		return "", err
	}
	t, err := h.currentToken()
	if err != nil {
		return "", err
	}
	return t.encode(), nil
}

func (h *host) currentToken() (t token, err error) {
	if !h.cfg.Cluster.Enabled() {
		return t, errors.New(`this host is not in a cluster; create one with "coatcheck cluster init ADDRESS", or run this on one of its nodes`)
	}
	report, err := h.fetchStatus("members", true)
	if err != nil {
		return t, fmt.Errorf("request the servers' addresses from the daemon: %w", err)
	}
	if err := h.checkRunsWithSettings(report); err != nil {
		return t, err
	}
	if report.Cluster.Membership == nil || report.Cluster.UUID == "" {
		return t, fmt.Errorf("this node does not know the servers: %s", report.Cluster.NotReadyReason)
	}
	t = token{ClusterID: h.cfg.Cluster.ClusterID, TLSMode: h.tlsMode()}
	for _, server := range report.Cluster.Servers {
		if server.Address != "" {
			t.Servers = append(t.Servers, server.Address)
		}
	}
	t.Secrets, err = readSecrets(h.cfg.Cluster.SecretFile)
	return t, err
}

func (h *host) tlsMode() string {
	if h.cfg.Cluster.TLSCert == "" {
		return ""
	}
	return h.cfg.Cluster.TLSMode
}

func readSecrets(path string) (secrets []string, err error) {
	text, err := fsutil.ReadSecretAsOperator(path)
	for line := range bytes.Lines(text) {
		if line = bytes.TrimSpace(line); len(line) > 0 && line[0] != '#' {
			secrets = append(secrets, string(line))
		}
	}
	return secrets, err
}
