package connector

// Addresses, and variables in them. Pure but for variables of the environment.

import (
	"net/url"
	"regexp"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/urltemplate"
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

// URLType is a URL of one of the schemes.
func URLType(schemes ...string) keys.Type[URL] {
	return keys.NewType(keys.TextSchema, func(d *keys.Decoder, n keys.Node, _ string) (URL, error) { return readURL(d, n, schemes...) })
}

// readURL reads an address of one of the schemes. What is in it may be secret: no error repeats it.
func readURL(d *keys.Decoder, n keys.Node, schemes ...string) (URL, error) {
	written, err := d.Text(n, "url")
	s, postgres := written, schemes[0] == "postgres"
	switch {
	case err != nil:
	case postgres && hasKeywords(written):
		if found := keywordPassword.FindStringSubmatch(written); found != nil && !strings.Contains(found[2], "${") {
			return "", d.Errorf(n, "url has a password that others could read: take it from a variable, as in password=${PASSWORD}")
		}
		s, err = d.ExpandFunc(n, written, escapeKeyword)
	default:
		s, err = d.ExpandFunc(n, written, new(escaper).escape)
	}
	if err != nil || strings.Contains(s, "${") || strings.Contains(s, keys.Placeholder) || postgres && hasKeywords(s) {
		return URL(s), err // a variable without a value, or keywords, which the sink checks
	}
	if _, err := urltemplate.Fields(s); err != nil && strings.HasPrefix(schemes[0], "http") {
		return "", d.Errorf(n, "%v", err)
	}
	u, err := url.Parse(s)
	if postgres {
		u, err = url.Parse(withOneHost(s))
	}
	socket := err == nil && schemes[0] == "redis" && (u.Scheme == "unix" || u.Scheme == "redis+unix") && u.Host == "" && u.Path != ""
	switch {
	case s == "":
		return "", d.Errorf(n, "url has no value: %s is empty", written)
	case err != nil, !socket && !strings.HasPrefix(schemes[0], "http") && strings.Contains(u.Path, "@"):
		return "", d.Errorf(n, "url cannot be read: special characters of a password are written as %%XX")
	case !socket && (!slices.Contains(schemes, u.Scheme) || u.Host == ""):
		return "", d.Errorf(n, "url must begin with %s:// and a host", strings.Join(schemes, ":// or "))
	case u.Query().Has("password"):
		return "", d.Errorf(n, "url has its password behind the question mark: write it before the host, as in %s://USER:PASSWORD@HOST", schemes[0])
	}
	if u.User != nil { // others find the end of a password by its first @
		scheme, rest, _ := strings.Cut(s, "://")
		s = scheme + "://" + u.User.String() + rest[strings.LastIndexByte(rest[:authority(rest)], '@'):]
	}
	return URL(s), nil
}

// withOneHost replaces what package url cannot read of a URL of Postgres: no host, the path of a socket, or several hosts.
func withOneHost(s string) string {
	scheme, rest, ok := strings.Cut(s, "://")
	if !ok {
		return s
	}
	end := authority(rest)
	begin := strings.LastIndexByte(rest[:end], '@') + 1
	if !postgresHosts.MatchString(rest[begin:end]) {
		return s
	}
	return scheme + "://" + rest[:begin] + "host" + rest[end:]
}

// The forms of libpq (PostgreSQL manual, "Connection Strings").
var (
	postgresHosts   = regexp.MustCompile(`^((\[[^]]+\]|[^:,]*)(:\d*)?(,|$))+$`)
	keywords        = regexp.MustCompile(`^\s*\w+\s*=`)
	keywordPassword = regexp.MustCompile(`(?s)(password\s*=\s*)('(?:\\.|[^'\\])*'?|(?:\\.|\S)*)`)
)

// hasKeywords reports whether an address has the form host=db.example dbname=app.
func hasKeywords(s string) bool { return keywords.MatchString(s) }

// escapeKeyword returns the value of a variable as the value of a keyword needs it.
func escapeKeyword(before, value, after string) string {
	value = strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value)
	if strings.HasSuffix(strings.TrimRight(before, " "), "=") && (after == "" || after[0] == ' ') {
		return "'" + value + "'"
	}
	return value
}

// authority is how many bytes of what follows the scheme are user, password and host.
func authority(rest string) int {
	if end := strings.IndexAny(rest, "/?#"); end >= 0 {
		return end
	}
	return len(rest)
}

// escaper goes through an address while that grows.
type escaper struct {
	seen        int  // bytes of it, once its path has begun
	path, query bool // they have begun
}

// escape returns a value as its place in an address needs it. before and after are the text around it. A value at the
// beginning is an address itself, and one behind the @ is a host: these stay as they are.
func (e *escaper) escape(before, value, after string) string {
	rest, inside := before[e.seen:], true
	if !e.path {
		_, rest, inside = strings.Cut(before, "://")
	}
	if !inside || strings.Contains(value, keys.Placeholder) {
		return value
	}
	e.path = e.path || authority(rest) < len(rest)
	if e.path {
		e.seen = len(before)
		e.query = e.query || strings.ContainsAny(rest, "?#")
		if e.query {
			return escapeAll(value)
		}
		return (&url.URL{Path: value}).EscapedPath()
	}
	if !strings.Contains(after[:authority(after)], "@") {
		return value
	}
	if user, password, both := strings.Cut(value, ":"); both && rest == "" && after[0] == '@' {
		return escapeAll(user) + ":" + escapeAll(password)
	}
	return escapeAll(value)
}

// escapeAll leaves no character that means something in an address.
func escapeAll(s string) string { return strings.ReplaceAll(url.QueryEscape(s), "+", "%20") }
