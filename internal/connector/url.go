package connector

// This file parses the URLs in a pipeline file. It expands ${VARIABLE} references, escapes each value for the part of
// the URL in which it appears, and keeps passwords out of logs and errors. It does no I/O other than reading
// environment variables.

import (
	"net/url"
	"regexp"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/expr/urltemplate"
)

// A URL is an address that may contain a password. Formatting or marshaling it masks the password; only the conversion
// string(u) reveals it.
type URL string

func (u URL) String() string {
	scheme, rest, ok := strings.Cut(string(u), "://")
	if isKeywordValueForm(string(u)) {
		return keywordPassword.ReplaceAllString(string(u), "${1}***")
	}
	atSign := strings.LastIndexByte(rest[:authorityLen(rest)], '@')
	if !ok || atSign < 0 {
		return string(u)
	}
	user, _, hasPassword := strings.Cut(rest[:atSign], ":")
	if hasPassword {
		user += ":***"
	}
	return scheme + "://" + user + rest[atSign:]
}

// GoString masks the password in %#v output.
func (u URL) GoString() string { return u.String() }

// MarshalText masks the password in JSON output.
func (u URL) MarshalText() ([]byte, error) { return []byte(u.String()), nil }

// URLType returns the type for a key of the pipeline file whose value is a URL with one of the given schemes. The first
// scheme selects any special rules, such as those for Postgres.
func URLType(schemes ...string) configkey.Type[URL] {
	return configkey.NewType(configkey.TextSchema, func(d *configkey.Decoder, n configkey.Node, _ string) (URL, error) { return readURL(d, n, schemes...) })
}

// readURL expands and validates an address with one of the given schemes. The address may contain secrets, so no error
// message repeats it.
func readURL(d *configkey.Decoder, n configkey.Node, schemes ...string) (URL, error) {
	raw, err := d.Text(n, "url")
	s, postgres := raw, schemes[0] == "postgres"
	switch {
	case err != nil:
	case postgres && isKeywordValueForm(raw):
		if found := keywordPassword.FindStringSubmatch(raw); found != nil && !strings.Contains(found[2], "${") {
			return "", d.Errorf(n, "url has a password that others could read: take it from a variable, as in password=${PASSWORD}")
		}
		s, err = d.ExpandFunc(n, raw, escapeKeywordValue)
	default:
		s, err = d.ExpandFunc(n, raw, new(urlEscaper).escape)
	}
	// Skip the validation if the URL is not fully known here: it has an unresolved variable, or configkey.Placeholder, the
	// character that stands in for a value that differs between machines. The keyword/value form is not a URL, and the
	// Postgres connector validates it.
	if err != nil || strings.Contains(s, "${") || strings.Contains(s, configkey.Placeholder) || postgres && isKeywordValueForm(s) {
		return URL(s), err
	}
	// An HTTP URL may have templates of the form {json:FIELD}, which are filled in from each record. Check their syntax.
	if _, err := urltemplate.Fields(s); err != nil && strings.HasPrefix(schemes[0], "http") {
		return "", d.Errorf(n, "%v", err)
	}
	u, err := url.Parse(s)
	if postgres {
		u, err = url.Parse(withDummyHost(s))
	}
	isUnixSocket := err == nil && schemes[0] == "redis" && (u.Scheme == "unix" || u.Scheme == "redis+unix") && u.Host == "" && u.Path != ""
	switch {
	case s == "":
		return "", d.Errorf(n, "url has no value: %s is empty", raw)
	// Except in HTTP and socket paths, an @ in the path suggests that an unescaped slash in the password ended the host early.
	case err != nil, !isUnixSocket && !strings.HasPrefix(schemes[0], "http") && strings.Contains(u.Path, "@"):
		return "", d.Errorf(n, "url cannot be parsed: special characters of a password must be written as %%XX")
	case !isUnixSocket && (!slices.Contains(schemes, u.Scheme) || u.Host == ""):
		return "", d.Errorf(n, "url must begin with %s:// and a host", strings.Join(schemes, ":// or "))
	case u.Query().Has("password"):
		return "", d.Errorf(n, "url has its password after the question mark: write it before the host, as in %s://USER:PASSWORD@HOST", schemes[0])
	}
	// Escape the user and password again. If the password contains an @, net/url ends it at the last one, but the parsers of
	// other libraries end it at the first.
	if u.User != nil {
		scheme, rest, _ := strings.Cut(s, "://")
		s = scheme + "://" + u.User.String() + rest[strings.LastIndexByte(rest[:authorityLen(rest)], '@'):]
	}
	return URL(s), nil
}

// withDummyHost replaces the host part of a Postgres URL with "host", because net/url cannot parse all that libpq allows
// there: no host, a socket path, or several hosts.
func withDummyHost(s string) string {
	scheme, rest, ok := strings.Cut(s, "://")
	if !ok {
		return s
	}
	end := authorityLen(rest)
	hostStart := strings.LastIndexByte(rest[:end], '@') + 1
	if !postgresHosts.MatchString(rest[hostStart:end]) {
		return s
	}
	return scheme + "://" + rest[:hostStart] + "host" + rest[end:]
}

// These patterns match the forms that libpq accepts (PostgreSQL manual, "Connection Strings").
var (
	postgresHosts   = regexp.MustCompile(`^((\[[^]]+\]|[^:,]*)(:\d*)?(,|$))+$`)
	keywordPrefix   = regexp.MustCompile(`^\s*\w+\s*=`)
	keywordPassword = regexp.MustCompile(`(?s)(password\s*=\s*)('(?:\\.|[^'\\])*'?|(?:\\.|\S)*)`)
)

// isKeywordValueForm reports whether s has the libpq form "host=db.example dbname=app".
func isKeywordValueForm(s string) bool { return keywordPrefix.MatchString(s) }

// escapeKeywordValue escapes the value of a variable for a keyword/value connection string. before and after are the
// text around the variable. It adds quotes if the variable is a keyword's entire value.
func escapeKeywordValue(before, value, after string) string {
	value = strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(value)
	if strings.HasSuffix(strings.TrimRight(before, " "), "=") && (after == "" || after[0] == ' ') {
		return "'" + value + "'"
	}
	return value
}

// authorityLen returns the length of the user, password and host at the start of rest, the part of a URL after "://".
func authorityLen(rest string) int {
	if end := strings.IndexAny(rest, "/?#"); end >= 0 {
		return end
	}
	return len(rest)
}

// A urlEscaper escapes the variables of one URL from left to right, and tracks which part of the URL the expansion has
// reached.
type urlEscaper struct {
	scanOffset      int  // where the next search for "?" or "#" starts, so that no text is scanned twice; 0 until inPath is set
	inPath, inQuery bool // whether the expansion has passed the host, and whether it has passed a "?" or "#"
}

// escape escapes the value of a variable as its location in the URL requires. before and after are the text around it.
// A value is left unchanged if it is in the host, or if no "://" precedes it. In that case the variable supplies the
// start of the URL or all of it, as in "url: ${DATABASE_URL}".
func (e *urlEscaper) escape(before, value, after string) string {
	rest, afterScheme := before[e.scanOffset:], true
	if !e.inPath {
		_, rest, afterScheme = strings.Cut(before, "://")
	}
	if !afterScheme || strings.Contains(value, configkey.Placeholder) {
		return value
	}
	e.inPath = e.inPath || authorityLen(rest) < len(rest)
	if e.inPath {
		e.scanOffset = len(before)
		e.inQuery = e.inQuery || strings.ContainsAny(rest, "?#")
		if e.inQuery {
			return escapeAll(value)
		}
		return (&url.URL{Path: value}).EscapedPath()
	}
	if !strings.Contains(after[:authorityLen(after)], "@") { // No @ follows, so the value is in the host.
		return value
	}
	// A variable that is all the text between "://" and "@" may hold USER:PASSWORD, whose colon must not be escaped.
	if user, password, hasPassword := strings.Cut(value, ":"); hasPassword && rest == "" && after[0] == '@' {
		return escapeAll(user) + ":" + escapeAll(password)
	}
	return escapeAll(value)
}

// escapeAll percent-encodes every character that has a special meaning in a URL.
func escapeAll(s string) string { return strings.ReplaceAll(url.QueryEscape(s), "+", "%20") }
