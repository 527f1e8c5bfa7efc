package http

import (
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"weir/internal/base/serverauth"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/stream"
)

// TapSettings says where requests come from.
type TapSettings struct {
	Listen string // host:port
	Path   string `json:",omitempty"`

	Token     keys.Secret `json:",omitempty"`
	Cert, Key string      `json:",omitempty"`

	Headers string `json:",omitempty"` // in lower case, with spaces between them
}

func (s *TapSettings) keys() keys.Set {
	return keys.Set{
		"listen": keys.NewType(keys.TextSchema, readListen).Bind(&s.Listen, keys.TuningOnly, "The address to listen on, as in ':8080' or '10.0.0.1:8080'."),
		"path":   keys.Text.WithCheck(checkPath).Bind(&s.Path, keys.TuningOnly, "The URL path at which the tap accepts requests."),
		"token":  keys.SecretText.WithCheck(checkToken).Bind(&s.Token, keys.TuningOnly, "The bearer token that each request must have, as in '${TOKEN}'."),
		"headers": keys.NewType(keys.ListOf(keys.TextSchema), readHeaderNames).Bind(&s.Headers, keys.ChangesResults,
			"The request headers that each record gets, as in [X-Signature]."),
		"cert": keys.Path.Bind(&s.Cert, keys.TuningOnly, "A PEM file with the certificate for HTTPS."),
		"key":  keys.Path.Bind(&s.Key, keys.TuningOnly, "A PEM file with the private key that belongs to cert."),
	}
}

// TapKind takes requests.
var TapKind = connector.Tap[*TapSettings]{
	Name: "http",
	Doc:  "Listens on an address, and makes a record of the body of each POST.",
	Type: keys.Object[TapSettings]{
		Keys: (*TapSettings).keys, Default: TapSettings{Path: "/"}, Short: "listen", Needs: []string{"listen"}, Example: "{listen: ':8080'}",
	}.Type().WithCheck(checkAccess),
	Traits: func(*TapSettings, connector.TapOptions) connector.TapTraits {
		return connector.TapTraits{Endless: true, Listens: true, Messages: true, Origin: true}
	},
	Open: func(s *TapSettings, env connector.TapEnv) (stream.Tap, error) {
		return newTap(Listen{Listen: s.Listen, Path: s.Path, Token: string(s.Token), Cert: s.Cert, Key: s.Key}, strings.Fields(s.Headers), env.Text)
	},
}

func readListen(d *keys.Decoder, n keys.Node, key string) (string, error) {
	listen, err := d.ExpandedText(n, key)
	if err != nil || d.IsUnresolved(listen) {
		return listen, err
	}
	host, port, err := net.SplitHostPort(listen)
	if p, bad := strconv.ParseUint(port, 10, 16); err != nil || bad != nil || p == 0 {
		return "", d.Errorf(n, "listen is %q: write it as ':8080', which is 127.0.0.1, or as '10.0.0.1:8080'", listen)
	}
	if host == "" {
		return "127.0.0.1:" + port, nil
	}
	return listen, nil
}

// tokenBytesMax is the longest token, which leaves room in a request's header.
const tokenBytesMax = 4 << 10

// checkToken refuses a token that no client could send. It does not repeat it.
func checkToken(d *keys.Decoder, n keys.Node, token keys.Secret) error {
	text := string(token)
	if !d.IsUnresolved(text) && (len(text) > tokenBytesMax || strings.TrimSpace(text) != text || !httpguts.ValidHeaderFieldValue(text)) {
		return d.Errorf(n, "token must be one line of at most %d bytes, without blanks around it", tokenBytesMax)
	}
	return nil
}

// checkAccess warns of a tap that the network can write to, or listen in on.
func checkAccess(d *keys.Decoder, n keys.Node, s *TapSettings) error {
	if (s.Cert == "") != (s.Key == "") {
		return d.Errorf(n, "http needs both cert and key for HTTPS")
	}
	host, _, err := net.SplitHostPort(s.Listen)
	if err != nil || host == "" || serverauth.IsLoopback(host) || d.IsUnresolved(host) {
		return nil
	}
	warning := keys.Error{Pos: d.Pos(n)}
	switch {
	case s.Token == "":
		warning.Text = "whoever reaches " + s.Listen + " can write records: set token, as in token: '${TOKEN}'"
	case s.Cert == "":
		warning.Text = "the token for " + s.Listen + " crosses the network unencrypted: set cert and key"
	default:
		return nil
	}
	d.Warnings = append(d.Warnings, warning)
	return nil
}

func checkPath(d *keys.Decoder, n keys.Node, path string) error {
	if !strings.HasPrefix(path, "/") || strings.ContainsAny(path, "?# ") {
		return d.Errorf(n, "path is %q: write it as /in", path)
	}
	return nil
}

const (
	// endpointHeadersMax is the most headers of an endpoint: as many as of a record.
	endpointHeadersMax = 32
	// timeoutMax is the longest that an endpoint may take.
	timeoutMax = time.Hour
)

// Endpoint is the address that a sink, or a role with http, posts to.
type Endpoint struct {
	URL     connector.URL
	Header  map[string]keys.Secret `json:",omitempty"`
	Timeout time.Duration          `json:",omitempty"` // 0 = 30 s
	Method  string                 `json:",omitempty"` // "" = POST
	Dead    []int                  `json:",omitempty"` // statuses that make a dead letter
	Retry   []int                  `json:",omitempty"` // statuses that ask for later
}

// Headers returns the headers with their secret values.
func (e *Endpoint) Headers() map[string]string {
	plain := make(map[string]string, len(e.Header))
	for name, value := range e.Header {
		plain[name] = string(value)
	}
	return plain
}

func (e *Endpoint) keys() keys.Set {
	return keys.Set{
		"url":     connector.URLType("http", "https").Bind(&e.URL, keys.ChangesResults, "The URL. {json:FIELD} stands for a field of the record."),
		"method":  keys.NewType(keys.TextSchema, readMethod).Bind(&e.Method, keys.ChangesResults, "GET, HEAD, POST, PUT, PATCH or DELETE (default: POST)."),
		"header":  keys.NewType(keys.MapOf(keys.TextSchema), readHeader).Bind(&e.Header, keys.ChangesResults, "The headers of each request. A value may use ${NAME}."),
		"timeout": keys.Duration(timeoutMax).Bind(&e.Timeout, keys.TuningOnly, "How long a request may take (default: 30s)."),
		"dead":    statusesType(&e.Retry).Bind(&e.Dead, keys.TuningOnly, "The status codes that make the record a dead letter at once."),
		"retry":   statusesType(&e.Dead).Bind(&e.Retry, keys.TuningOnly, "The status codes after which the record is retried without limit."),
	}
}

// EndpointType is a URL, or a mapping with one.
var EndpointType = keys.Object[Endpoint]{Keys: (*Endpoint).keys, Short: "url", Needs: []string{"url"}, Example: "{url: 'https://example.org/in'}"}.Type()

// SinkKind makes a request of each record.
var SinkKind = connector.Sink[*Endpoint]{
	Name:   "http",
	Doc:    "Sends each record to an HTTP endpoint.",
	Type:   EndpointType,
	Traits: func(*Endpoint, connector.SinkOptions) connector.SinkTraits { return connector.SinkTraits{Posts: true} },
	Open: func(e *Endpoint, env connector.SinkEnv) (stream.Sink, error) {
		return NewSink(SinkConfig{
			URL: string(e.URL), Header: e.Headers(), Timeout: e.Timeout, Method: e.Method, Dead: e.Dead, Retry: e.Retry,
			Ordered: env.Ordered, Attempts: env.Attempts,
		})
	},
}

// readMethod reads the method of an endpoint, in either case.
func readMethod(d *keys.Decoder, n keys.Node, _ string) (string, error) {
	methods := []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"}
	if s, _ := keys.Scalar(n); slices.Contains(methods, strings.ToUpper(s)) {
		return strings.ToUpper(s), nil
	}
	return d.Enum(n, "method", methods)
}

// readHeader reads what is sent with each request.
func readHeader(d *keys.Decoder, n keys.Node, _ string) (map[string]keys.Secret, error) {
	header := make(map[string]keys.Secret)
	err := d.ForEachPair(n, "header", func(name string, at, v keys.Node) error {
		if !httpguts.ValidHeaderFieldName(name) {
			return d.Errorf(at, "%q is no name of a header", name)
		}
		text, err := d.ExpandedText(v, name)
		if err == nil && strings.ContainsAny(text, "\r\n") {
			err = d.Errorf(v, "%s has more than one line", name)
		}
		header[name] = keys.Secret(text)
		return err
	})
	if err == nil && len(header) > endpointHeadersMax {
		err = d.Errorf(n, "header has %d entries, it can have %d", len(header), endpointHeadersMax)
	}
	return header, err
}

// statusesType is a list of statuses that the other list does not have.
func statusesType(other *[]int) keys.Type[[]int] {
	return keys.NewType(keys.ListOf(keys.IntegerSchema(300)), func(d *keys.Decoder, n keys.Node, key string) ([]int, error) {
		all, err := keys.DecodeList(d, n, key, "[404, 409]", func(v keys.Node) (int, error) {
			status, err := d.Int(v, "a status of "+key, 300, 599)
			if err == nil && slices.Contains(*other, status) {
				err = d.Errorf(v, "%d is in dead and in retry: it can mean only one of them", status)
			}
			return status, err
		})
		return keys.SortedUnique(all), err
	})
}
