package spec

// Sinks that are servers or databases. Pure but for variables of the environment.

import (
	"math"
	"strings"
	"time"
)

// URL is an address that may hold a password. Only string(u) shows the password.
type URL string

func (u URL) String() string {
	scheme, rest, ok := strings.Cut(string(u), "://")
	if hasKeywords(string(u)) {
		return keywordPassword.ReplaceAllString(string(u), "${1}***")
	}
	at := strings.LastIndexByte(rest[:authority(rest)], '@')
	if !ok || at < 0 {
		return string(u)
	}
	user, _, has := strings.Cut(rest[:at], ":")
	if has {
		user += ":***"
	}
	return scheme + "://" + user + rest[at:]
}

// GoString is for %#v.
func (u URL) GoString() string { return u.String() }

// MarshalText is for JSON.
func (u URL) MarshalText() ([]byte, error) { return []byte(u.String()), nil }

// Secret is a text that is never printed. Only string(s) shows it.
type Secret string

func (Secret) String() string { return "***" }

// GoString is for %#v.
func (s Secret) GoString() string { return s.String() }

// MarshalText is for JSON.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// PostgresTable is a table that a sink fills.
type PostgresTable struct {
	URL   URL
	Table string // or SCHEMA.TABLE

	Columns map[string]string `json:",omitempty"` // what each column has, as in the file: body, header:NAME or json:FIELD; none = one column named body
	Upsert  []string          `json:",omitempty"` // the Columns that are its unique key: a line updates the row of its key
}

// SQLiteTable is a table of a database that is a file.
type SQLiteTable struct {
	File  string // path; {node} in it stands for the node's ID
	Table string

	Columns map[string]string `json:",omitempty"` // as of Postgres
	Upsert  []string          `json:",omitempty"`
}

// RedisStream is a stream that a sink appends to.
type RedisStream struct {
	URL    URL
	Stream string // {node} in it stands for the node's ID
	MaxLen int    `json:",omitempty"` // entries that the stream keeps, about; 0 = all
}

// Endpoint is the address that a sink, or a role with http, posts to.
type Endpoint struct {
	URL     URL
	Header  map[string]Secret `json:",omitempty"`
	Timeout time.Duration     `json:",omitempty"` // 0 = 30 s
	Method  string            `json:",omitempty"` // "" = POST
	Dead    []int             `json:",omitempty"` // statuses that make a dead letter
	Retry   []int             `json:",omitempty"` // statuses that ask for later
}

// Headers returns the headers with their secret values.
func (e *Endpoint) Headers() map[string]string {
	plain := make(map[string]string, len(e.Header))
	for name, value := range e.Header {
		plain[name] = string(value)
	}
	return plain
}

// Endless reports whether a tap of the pipeline never ends.
func (f *File) Endless() bool {
	for _, r := range f.Roles {
		if r.Tap != nil && r.Tap.endless() {
			return true
		}
	}
	return false
}

// Limits of stores.
const (
	// tableBytesMax is what Postgres keeps of a name, in bytes (NAMEDATALEN - 1).
	tableBytesMax = 63
	// streamBytesMax is the most of a stream's name, in bytes: longer ones are mistakes.
	streamBytesMax = 512
	// headersMax is the most headers of an endpoint: as many as of a record.
	headersMax = 32
	// timeoutMax is the longest that an endpoint may take.
	timeoutMax = time.Hour
)

func (d *decoder) postgres(n yamlNode) (*PostgresTable, error) {
	var t PostgresTable
	var upsert yamlNode
	err := d.mapping(n, "postgres", keys{
		"url":     d.address(&t.URL, "postgres", "postgresql"),
		"table":   d.table(&t.Table, 2),
		"columns": into(&t.Columns, d.columns),
		"upsert":  func(_, v yamlNode) error { upsert = v; return nil },
	})
	if err == nil && upsert != nil {
		t.Upsert, err = d.upsert(upsert, t.Columns)
	}
	if err == nil && (t.URL == "" || t.Table == "") {
		err = d.fail(n, "postgres needs url and table, as in {url: 'postgres://${USER}:${PASSWORD}@db.example/app', table: lines}")
	}
	return &t, err
}

func (d *decoder) sqlite(n yamlNode) (*SQLiteTable, error) {
	var t SQLiteTable
	var upsert yamlNode
	err := d.mapping(n, "sqlite", keys{
		"file":    withKey(&t.File, d.path),
		"table":   d.table(&t.Table, 1),
		"columns": into(&t.Columns, d.columns),
		"upsert":  func(_, v yamlNode) error { upsert = v; return nil },
	})
	if err == nil && upsert != nil {
		t.Upsert, err = d.upsert(upsert, t.Columns)
	}
	if err == nil && (t.File == "" || t.Table == "") {
		err = d.fail(n, "sqlite needs file and table, as in {file: out.db, table: lines}")
	}
	return &t, err
}

func (d *decoder) redisStream(n yamlNode) (*RedisStream, error) {
	var s RedisStream
	err := d.mapping(n, "redis", keys{
		"url":    d.address(&s.URL, "redis", "rediss"),
		"stream": into(&s.Stream, d.streamName),
		"maxlen": d.count(&s.MaxLen, math.MaxInt),
	})
	if err == nil && (s.URL == "" || s.Stream == "") {
		err = d.fail(n, "redis needs url and stream, as in {url: 'redis://127.0.0.1:6379', stream: lines}")
	}
	return &s, err
}

func (d *decoder) streamName(n yamlNode) (string, error) {
	s, err := d.expanded(n, "stream")
	if err == nil && len(s) > streamBytesMax && !d.open(s) {
		err = d.fail(n, "stream has %d bytes, it can have %d", len(s), streamBytesMax)
	}
	return s, err
}

// endpoint reads a URL, or a mapping with one.
func (d *decoder) endpoint(n yamlNode) (*Endpoint, error) {
	var e Endpoint
	var err error
	if _, ok := scalar(n); ok {
		e.URL, err = d.url(n, "http", "https")
		return &e, err
	}
	err = d.mapping(n, "http", keys{
		"url":     d.address(&e.URL, "http", "https"),
		"header":  into(&e.Header, d.header),
		"timeout": upTo(&e.Timeout, d.duration, timeoutMax),
		"method":  into(&e.Method, d.method),
		"dead":    func(_, v yamlNode) (err error) { e.Dead, err = d.statuses(v, "dead", e.Retry); return err },
		"retry":   func(_, v yamlNode) (err error) { e.Retry, err = d.statuses(v, "retry", e.Dead); return err },
	})
	if err == nil && e.URL == "" {
		err = d.fail(n, "http needs url, as in {url: 'https://example.org/in'}")
	}
	return &e, err
}

// header reads what is sent with each request.
func (d *decoder) header(n yamlNode) (map[string]Secret, error) {
	header := make(map[string]Secret)
	err := d.each(n, "header", func(name string, at, v yamlNode) error {
		if !isToken(name) {
			return d.fail(at, "%q is no name of a header", name)
		}
		text, err := d.expanded(v, name)
		if err == nil && strings.ContainsAny(text, "\r\n") {
			err = d.fail(v, "%s has more than one line", name)
		}
		header[name] = Secret(text)
		return err
	})
	if err == nil && len(header) > headersMax {
		err = d.fail(n, "header has %d entries, it can have %d", len(header), headersMax)
	}
	return header, err
}

// isToken reports whether HTTP lets s be the name of a header (RFC 9110 section 5.6.2).
func isToken(s string) bool {
	return s != "" && strings.IndexFunc(s, func(c rune) bool {
		letter := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
		return !letter && !strings.ContainsRune("!#$%&'*+-.^_`|~", c)
	}) < 0
}

// expanded reads a text with variables in it.
func (d *decoder) expanded(n yamlNode, what string) (string, error) {
	written, err := d.text(n, what)
	if err != nil {
		return "", err
	}
	s, err := d.expand(n, written)
	if err == nil && s == "" {
		err = d.fail(n, "%s has no value: %s is empty", what, written)
	}
	return s, err
}

// table reads the name of a table, of at most so many parts.
func (d *decoder) table(to *string, parts int) reader {
	return into(to, func(n yamlNode) (string, error) {
		s, err := d.text(n, "table")
		if err != nil {
			return "", err
		}
		names := strings.Split(s, ".")
		for _, name := range names {
			if !isVariable(name) || len(name) > tableBytesMax || len(names) > parts {
				return "", d.fail(n, "table is %q: letters a-z and A-Z, digits and _ are allowed, %d at most", clip(s), tableBytesMax)
			}
		}
		return s, nil
	})
}
