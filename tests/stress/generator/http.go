package main

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

const servicePath = "/sojourn.session.v1.SessionService/"

var methods = map[string]string{"read": "Get", "update": "Update", "login": "Create", "anonymous": "Create", "logout": "Revoke"}

func (r request) remainingMillis() int {
	return max(1, int(time.Until(r.deadline).Milliseconds()))
}

// httpClients sends JSON over HTTP/1.1 if it is pooled, and otherwise over HTTP/2.
func httpClients(target Target) func(int) client {
	cart := fmt.Sprintf(`"setAttributes":{"cart":{"text":"%s"}}`, strings.Repeat("x", target.ValueBytes))
	body := func(r request) string {
		fields := fmt.Sprintf(`"sessionId":"%s"`, r.session)
		lifetime := fmt.Sprintf(`"idleTimeoutMs":%[1]d000,"absoluteTimeoutMs":%[1]d000`, lifetimeSeconds(r))
		switch r.operation {
		case "logout":
			fields += `,"reason":"logout"`
		case "update":
			fields += fmt.Sprintf(`,"changes":{%s},"options":{"idempotencyKey":"%s"}`, cart, randomID())
		case "login":
			fields = fmt.Sprintf(`%s,"changes":{%s,"setAuth":{"principal":"%s"}}`, lifetime, cart, r.session)
		case "anonymous":
			fields = fmt.Sprintf(`%s,"changes":{%s}`, lifetime, cart)
		}
		return `{"namespace":"shop",` + fields + "}"
	}
	if !target.Pipelined {
		encode := func(r request) []byte {
			const format = "POST %s HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer %s\r\n" +
				"Content-Type: application/json\r\nConnect-Timeout-Ms: %d\r\nContent-Length: %d\r\n\r\n%s"
			text := body(r)
			return fmt.Appendf(nil, format, servicePath+methods[r.operation], target.APIKey, r.remainingMillis(), len(text), text)
		}
		return pooled(target, encode, func(reader *bufio.Reader, _ request) (string, error) {
			return decodeJSON(http.ReadResponse(reader, nil))
		})
	}
	return shared(target, func(address string) client {
		transport := &http.Transport{Protocols: new(http.Protocols), MaxConnsPerHost: 1}
		transport.Protocols.SetUnencryptedHTTP2(true)
		return blocking(func(r request) (string, error) {
			ctx, cancel := context.WithDeadline(context.Background(), r.deadline)
			defer cancel()
			post, err := http.NewRequestWithContext(ctx, "POST", "http://"+address+servicePath+methods[r.operation], strings.NewReader(body(r)))
			check(err)
			post.Header.Set("Authorization", "Bearer "+target.APIKey)
			post.Header.Set("Content-Type", "application/json")
			post.Header.Set("Connect-Timeout-Ms", strconv.Itoa(r.remainingMillis()))
			return decodeJSON(transport.RoundTrip(post))
		})
	})
}

func decodeJSON(response *http.Response, err error) (string, error) {
	if err != nil {
		return "", err
	}
	defer response.Body.Close()
	var fields struct{ SessionID, Reason string }
	body, err := io.ReadAll(response.Body)
	if err == nil {
		err = json.Unmarshal(body, &fields)
	}
	if err == nil && response.StatusCode != http.StatusOK {
		err = rejection(fields.Reason)
	}
	return fields.SessionID, err
}
