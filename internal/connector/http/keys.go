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

// TapSettings holds the pipeline file settings of an HTTP tap: where it listens, and how it authenticates clients.
type TapSettings struct {
	Listen string // host:port
	Path   string `json:",omitempty"`

	Token     configkey.Secret `json:",omitempty"`
	Cert, Key string           `json:",omitempty"`

	Headers string `json:",omitempty"` // request headers to copy into records, in lower case and separated by spaces
}

func (s *TapSettings) keys() configkey.Set {
	return configkey.Set{
		"listen": configkey.NewType(configkey.TextSchema, readListen).Bind(&s.Listen, configkey.TuningOnly,
			"The address to listen on, as in ':8080' or '10.0.0.1:8080'."),
		"path": configkey.ExpandedText.WithCheck(checkPath).Bind(&s.Path, configkey.TuningOnly,
			"The URL path, as in '/hook/${SECRET}'."),
		"token": configkey.SecretText.WithCheck(checkToken).Bind(&s.Token, configkey.TuningOnly,
			"The bearer token that each request must have, as in '${TOKEN}'."),
		"headers": configkey.NewType(configkey.ListOf(configkey.TextSchema), readHeaderNames).Bind(&s.Headers, configkey.ChangesResults,
			"The request headers that each record gets, as in [X-Signature]."),
		"cert": configkey.Path.Bind(&s.Cert, configkey.TuningOnly, "A PEM file with the certificate for HTTPS."),
		"key":  configkey.Path.Bind(&s.Key, configkey.TuningOnly, "A PEM file with the private key that belongs to cert."),
	}
}

// TapKind declares the http tap, which makes a record of each POST request.
var TapKind = connector.Tap[*TapSettings]{
	Name: "http",
	Doc:  "Listens on an address, and makes a record of the body of each POST.",
	Type: configkey.Object[TapSettings]{
		// Short names the key whose value may be written instead of the mapping, and Needs lists the required keys.
		Keys: (*TapSettings).keys, Default: TapSettings{Path: "/"}, Short: "listen", Needs: []string{"listen"}, Example: "{listen: ':8080'}",
	}.Type().WithCheck(checkAccess),
	Traits: func(*TapSettings, connector.TapOptions) connector.TapTraits {
		// Endless means that the input is unbounded, Listens that the tap listens on a port, Messages that each request
		// becomes one record, and Origin that the tap can add headers that say where a record came from.
		return connector.TapTraits{Endless: true, Listens: true, Messages: true, Origin: true}
	},
	Open: func(s *TapSettings, env connector.TapEnv) (stream.Tap, error) {
		return newTap(Listen{Listen: s.Listen, Path: s.Path, Token: string(s.Token), Cert: s.Cert, Key: s.Key}, strings.Fields(s.Headers), env.Text)
	},
}

func readListen(d *configkey.Decoder, n configkey.Node, key string) (string, error) {
	listen, err := d.ExpandedText(n, key)
	if err != nil || d.IsUnresolved(listen) { // A variable whose value is not known yet cannot be validated.
		return listen, err
	}
	host, port, err := net.SplitHostPort(listen)
	if p, portErr := strconv.ParseUint(port, 10, 16); err != nil || portErr != nil || p == 0 {
		return "", d.Errorf(n, "listen is %q: write it as ':8080', which is 127.0.0.1, or as '10.0.0.1:8080'", listen)
	}
	if host == "" {
		return "127.0.0.1:" + port, nil
	}
	return listen, nil
}

// maxTokenBytes limits the bearer token, so that it leaves space for the other headers of a request.
const maxTokenBytes = 4 << 10

// checkToken rejects a token that no client could send. The error does not include the token.
func checkToken(d *configkey.Decoder, n configkey.Node, token configkey.Secret) error {
	text := string(token)
	if !d.IsUnresolved(text) && (len(text) > maxTokenBytes || strings.TrimSpace(text) != text || !httpguts.ValidHeaderFieldValue(text)) {
		return d.Errorf(n, "token must be one line of at most %d bytes, without spaces around it", maxTokenBytes)
	}
	return nil
}

// checkAccess requires cert and key to be set together. It also warns if a tap that is reachable from the network has
// no token, or receives its token unencrypted.
func checkAccess(d *configkey.Decoder, n configkey.Node, s *TapSettings) error {
	if (s.Cert == "") != (s.Key == "") {
		return d.Errorf(n, "http needs both cert and key for HTTPS")
	}
	host, _, err := net.SplitHostPort(s.Listen)
	if err != nil || host == "" || serverauth.IsLoopback(host) || d.IsUnresolved(host) {
		return nil
	}
	warning := configkey.Error{Pos: d.Pos(n)}
	switch {
	case s.Token == "":
		warning.Text = "anyone who can reach " + s.Listen + " can write records: set token, as in token: '${TOKEN}'"
	case s.Cert == "":
		warning.Text = "the token for " + s.Listen + " crosses the network unencrypted: set cert and key"
	default:
		return nil
	}
	d.Warnings = append(d.Warnings, warning)
	return nil
}

func checkPath(d *configkey.Decoder, n configkey.Node, path string) error {
	if isValid := strings.HasPrefix(path, "/") && !strings.ContainsAny(path, "?# "); !isValid && !d.IsUnresolved(path) {
		written, _ := configkey.Scalar(n) // The value of a variable may be a secret.
		return d.Errorf(n, "path is %q: write it as /in", written)
	}
	return nil
}

const (
	// maxEndpointHeaders limits the configured headers of an endpoint. A record has the same limit.
	maxEndpointHeaders = 32
	// maxRequestTimeout is the largest timeout that can be configured.
	maxRequestTimeout = time.Hour
)

// Endpoint holds the pipeline file settings for the URL to which an http sink, or a role with the http key, sends its
// records.
type Endpoint struct {
	URL     connector.URL
	Header  map[string]configkey.Secret `json:",omitempty"`
	Timeout time.Duration               `json:",omitempty"` // 0 means 30 s
	Method  string                      `json:",omitempty"` // "" means POST
	Dead    []int                       `json:",omitempty"` // statuses that make a dead letter
	Retry   []int                       `json:",omitempty"` // statuses that cause a later retry
}

// Headers returns the configured headers with their secret values in plain text.
func (e *Endpoint) Headers() map[string]string {
	plain := make(map[string]string, len(e.Header))
	for name, value := range e.Header {
		plain[name] = string(value)
	}
	return plain
}

func (e *Endpoint) keys() configkey.Set {
	return configkey.Set{
		"url": connector.URLType("http", "https").Bind(&e.URL, configkey.ChangesResults, "The URL. {json:FIELD} stands for a field of the record."),
		"method": configkey.NewType(configkey.TextSchema, readMethod).Bind(&e.Method, configkey.ChangesResults,
			"GET, HEAD, POST, PUT, PATCH or DELETE (default: POST)."),
		"header": configkey.NewType(configkey.MapOf(configkey.TextSchema), readHeader).Bind(&e.Header, configkey.ChangesResults,
			"The headers of each request. A value may use ${NAME}."),
		"timeout": configkey.Duration(maxRequestTimeout).Bind(&e.Timeout, configkey.TuningOnly, "How long a request may take (default: 30s)."),
		"dead":    statusesType(&e.Retry).Bind(&e.Dead, configkey.TuningOnly, "The status codes that make the record a dead letter immediately."),
		"retry":   statusesType(&e.Dead).Bind(&e.Retry, configkey.TuningOnly, "The status codes after which the record is retried without limit."),
	}
}

// EndpointType parses an Endpoint, which is written either as a URL or as a mapping with a url key.
var EndpointType = configkey.Object[Endpoint]{Keys: (*Endpoint).keys, Short: "url", Needs: []string{"url"}, Example: "{url: 'https://example.org/in'}"}.Type()

// SinkKind declares the http sink, which sends a request for each record.
var SinkKind = connector.Sink[*Endpoint]{
	Name: "http",
	Doc:  "Sends each record to an HTTP endpoint.",
	Type: EndpointType,
	// Posts means that the sink sends one request per record, even if the record is a block.
	Traits: func(*Endpoint, connector.SinkOptions) connector.SinkTraits { return connector.SinkTraits{Posts: true} },
	Open: func(e *Endpoint, env connector.SinkEnv) (stream.Sink, error) {
		return NewSink(SinkConfig{
			URL: string(e.URL), Header: e.Headers(), Timeout: e.Timeout, Method: e.Method, Dead: e.Dead, Retry: e.Retry,
			Ordered: env.Ordered, Attempts: env.Attempts,
		})
	},
}

// readMethod parses an HTTP method in upper or lower case.
func readMethod(d *configkey.Decoder, n configkey.Node, _ string) (string, error) {
	methods := []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"}
	if s, _ := configkey.Scalar(n); slices.Contains(methods, strings.ToUpper(s)) {
		return strings.ToUpper(s), nil
	}
	return d.Enum(n, "method", methods)
}

// readHeader parses the mapping of headers to send with each request.
func readHeader(d *configkey.Decoder, n configkey.Node, _ string) (map[string]configkey.Secret, error) {
	header := make(map[string]configkey.Secret)
	err := d.ForEachPair(n, "header", func(name string, keyNode, v configkey.Node) error {
		if !httpguts.ValidHeaderFieldName(name) {
			return d.Errorf(keyNode, "%q is not a valid header name", name)
		}
		if written, _ := configkey.Scalar(v); strings.Contains(written, "{json:") {
			return d.Errorf(v, "header %s cannot use {json:FIELD}: put the field in the URL, or send the request from a program", name)
		}
		text, err := d.ExpandedText(v, name)
		if err == nil && strings.ContainsAny(text, "\r\n") {
			err = d.Errorf(v, "%s has more than one line", name)
		}
		header[name] = configkey.Secret(text)
		return err
	})
	if err == nil && len(header) > maxEndpointHeaders {
		err = d.Errorf(n, "header has %d entries; the limit is %d", len(header), maxEndpointHeaders)
	}
	return header, err
}

// statusesType parses the list of HTTP statuses under the key dead or retry. other points to the list of the other key,
// and a status must not be in both.
func statusesType(other *[]int) configkey.Type[[]int] {
	// 300 is the lowest status that the schema allows.
	return configkey.NewType(configkey.ListOf(configkey.IntegerSchema(300)), func(d *configkey.Decoder, n configkey.Node, key string) ([]int, error) {
		statuses, err := configkey.DecodeList(d, n, key, "[404, 409]", func(v configkey.Node) (int, error) {
			status, err := d.Int(v, "a status of "+key, 300, 599)
			if err == nil && slices.Contains(*other, status) {
				err = d.Errorf(v, "%d is in both dead and retry: remove it from one of them", status)
			}
			return status, err
		})
		return configkey.SortedUnique(statuses), err
	})
}
