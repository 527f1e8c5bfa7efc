package pipefile

// The key remember, and what decides the answers of a role that has it. Unlike the rest of the package, this reads the role's files.

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"weir/internal/base/shellcmd"
	"weir/internal/configkey"
	"weir/internal/responsecache"
	"weir/topology"
)

// rememberMax is the longest time after which answers expire: ten years.
const rememberMax = 10 * 365 * 24 * time.Hour

// Remember says how long a role keeps its answers.
type Remember struct {
	MaxAge time.Duration `json:",omitempty"` // 0 = for ever
}

func readRemember(d *configkey.Decoder, n configkey.Node, key string) (*Remember, error) {
	text, _ := configkey.Scalar(n)
	switch text {
	case "true":
		return new(Remember), nil
	case "false":
		return nil, nil
	}
	if _, err := time.ParseDuration(text); err != nil {
		return nil, d.Errorf(n, "%s must be true, false, or the time after which an answer expires, as in 30m or 720h", key)
	}
	maxAge, err := d.Duration(n, key, rememberMax)
	return &Remember{maxAge}, err
}

// fitsRemember checks the keys of a role with remember.
func fitsRemember(d *configkey.Decoder, what string, r Role, seen map[string]configkey.Node) error {
	switch n := seen["remember"]; {
	case r.Remember == nil:
	case r.Mode == topology.KindWhole:
		return d.Errorf(n, "%s has remember, which keeps an answer for each line: a program of mode: whole gives one for all lines", what)
	case r.Speculate:
		return d.Errorf(n, "%s has remember, which asks once for each line, and speculate, which asks twice: leave one out", what)
	}
	return nil
}

var (
	// credential matches the names of headers, query parameters and variables that only say who asks. MAX_TOKENS and author do not.
	credential = regexp.MustCompile(`(?i)(token|secret|passw(or)?d|authorization|cookie|credentials?|signature|apikey|` +
		`(^|[^a-z])(key|key.id|auth|sig|pass)|(?-i:[a-z]Key))$`)
	// interpreter matches the programs whose first argument is a script.
	interpreter = regexp.MustCompile(`^((ba|da|z)?sh|python[0-9.]*|node|deno|bun|ruby|perl|php|lua|Rscript|julia)$`)
)

// RoleFingerprint returns what decides the answers of a program or an endpoint now. The digest is the same on each machine and in each release.
func (f *File) RoleFingerprint(role string) answer.Decider {
	r := f.withoutCredentials(role)
	sum := sha256.New()
	fmt.Fprintf(sum, "%q %q %q\n", f.Roles[role].Mode, r.Exec, r.Sh)
	for _, name := range slices.Sorted(maps.Keys(r.Env)) {
		if !credential.MatchString(name) {
			fmt.Fprintf(sum, "env %q %q\n", name, string(r.Env[name]))
		}
	}
	if e := r.HTTP; e != nil {
		fmt.Fprintf(sum, "%q %q\n", strings.ToUpper(cmp.Or(e.Method, http.MethodPost)), anonymous(string(e.URL)))
		for _, name := range slices.Sorted(maps.Keys(e.Header)) {
			if !credential.MatchString(name) {
				fmt.Fprintf(sum, "header %q %q\n", strings.ToLower(name), string(e.Header[name]))
			}
		}
	}
	stamps := make(map[string]fileStamp)
	for _, name := range f.decidingFiles(role) {
		stamps[name] = f.stamp(name) // It comes first, so that no edit goes unnoticed.
		digest, _ := f.digest([]string{name})
		fmt.Fprintf(sum, "file %q %s\n", name, digest)
	}
	return answer.Decider{Digest: [16]byte(sum.Sum(nil)), Changed: func() string {
		for name, before := range stamps {
			if f.stamp(name) != before {
				return name
			}
		}
		return ""
	}}
}

// withoutCredentials returns a role as it would be in any directory, and with a placeholder for each variable that is a credential.
func (f *File) withoutCredentials(role string) Role {
	s, values := f.received, maps.Clone(f.set)
	if s == nil {
		s, values = new(f.shipped(role)), f.Variables(role)
	}
	for name := range values {
		if credential.MatchString(name) {
			values[name] = "0"
		}
	}
	r, err := s.role(role, "/", values)
	if err != nil || r.HTTP == nil && !r.program() { // The placeholder does not fit, or the role was made in Go.
		return f.Roles[role]
	}
	return r
}

// anonymous returns a URL without its user, its password and the parameters that are credentials. It may have fields.
func anonymous(url string) string {
	url, query, _ := strings.Cut(url, "?")
	scheme, rest, _ := strings.Cut(url, "://")
	host, path, _ := strings.Cut(rest, "/")
	host = host[strings.LastIndexByte(host, '@')+1:]
	parameters := slices.DeleteFunc(strings.Split(query, "&"), func(parameter string) bool {
		name, value, _ := strings.Cut(parameter, "=")
		return credential.MatchString(name) && !strings.Contains(value, "{json:")
	})
	return scheme + "://" + host + "/" + path + "?" + strings.Join(parameters, "&")
}

// decidingFiles returns the files of Needs, and the programs and scripts of the user's that the command names by an absolute path.
// It leaves out what programs are known to write.
func (f *File) decidingFiles(role string) (names []string) {
	for _, pattern := range f.RequiredFiles(role) {
		names = append(names, f.matches(pattern)...)
	}
	r := f.Roles[role]
	commands := [][]string{r.Exec}
	for _, c := range shellcmd.Commands(r.Exec, r.Sh) {
		commands = append(commands, c.Words)
	}
	for _, words := range commands {
		for _, path := range programAndScript(words) {
			ofSystem := slices.ContainsFunc(systemDirs, func(dir string) bool { return strings.HasPrefix(path, dir) })
			name, within := strings.CutPrefix(path, filepath.Clean(f.Dir)+"/")
			if within || filepath.IsAbs(path) && !ofSystem {
				names = append(names, name)
			}
		}
	}
	return slices.DeleteFunc(configkey.SortedUnique(names), func(name string) bool {
		return strings.Contains(name, "__pycache__/") || filepath.Ext(name) == ".log"
	})
}

// programAndScript returns the first word of a command, and after an interpreter the first that is no flag.
func programAndScript(words []string) []string {
	if len(words) > 1 && interpreter.MatchString(filepath.Base(words[0])) {
		if i := slices.IndexFunc(words[1:], func(word string) bool { return !strings.HasPrefix(word, "-") }); i >= 0 {
			return []string{words[0], words[1+i]}
		}
	}
	return words[:min(len(words), 1)]
}

// fileStamp changes when a file is written. It is zero for a missing file.
type fileStamp struct{ bytes, modified int64 }

func (f *File) stamp(name string) fileStamp {
	if !filepath.IsAbs(name) {
		name = filepath.Join(f.Dir, name)
	}
	info, err := os.Stat(name)
	if err != nil {
		return fileStamp{}
	}
	return fileStamp{info.Size(), info.ModTime().UnixNano()}
}

// IsShipped reports whether the file is that of a role which has come from another machine.
func (f *File) IsShipped() bool { return f.received != nil }
