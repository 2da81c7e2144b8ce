package demoserver

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"time"
)

// gateProbeTimeout bounds the non-blocking /try request, and with it the delay that an unresponsive
// daemon adds to each request.
const gateProbeTimeout = 2 * time.Second

// gateClient implements the web server's side of the protocol in docs/guides/gate.md.
type gateClient struct {
	address     string
	waitTimeout time.Duration
	transport   *http.Transport
}

func newGateClient(address string, waitTimeout time.Duration) *gateClient {
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dial(ctx, address)
		},
	}
	return &gateClient{address: address, waitTimeout: waitTimeout, transport: transport}
}

// acquireTicket blocks until the gate admits r, and returns the FastCGI parameters that pass the
// ticket to PHP. It returns errNotAdmitted if the gate rejects r.
func (g *gateClient) acquireTicket(r *http.Request) (map[string]string, error) {
	status, ticket, err := g.callEndpoint(r, "/try", gateProbeTimeout)
	if status == http.StatusTooManyRequests {
		status, ticket, err = g.callEndpoint(r, "/wait", g.waitTimeout)
	}
	switch {
	case err != nil:
		return nil, err
	case status == http.StatusServiceUnavailable:
		return nil, errNotAdmitted
	case status != http.StatusNoContent:
		return nil, fmt.Errorf("unexpected status %d", status)
	}
	return map[string]string{
		"COATCHECK_GATE_TICKET":  ticket,
		"COATCHECK_GATE_ADDRESS": g.address,
	}, nil
}

func (g *gateClient) callEndpoint(r *http.Request, path string, timeout time.Duration) (status int, ticket string, err error) {
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://gate"+path, nil)
	if err != nil {
		return 0, "", err
	}
	req.Header["Cookie"] = r.Header["Cookie"]
	resp, err := g.transport.RoundTrip(req)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	return resp.StatusCode, resp.Header.Get("Coatcheck-Ticket"), nil
}
