package pipefile

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"weir/internal/configkey"
	"weir/internal/expr/urltemplate"
	"weir/internal/pipefile/roleversion"
	"weir/internal/responsecache"
	"weir/topology"
)

// maxResponseAge is the longest expiry time of a cached response: ten years.
const maxResponseAge = 10 * 365 * 24 * time.Hour

// Remember configures the response cache of a role.
type Remember struct {
	MaxAge time.Duration `json:",omitempty"` // 0 means that responses never expire
}

// readRemember parses true, false, or the duration after which a response expires. It returns nil for false.
func readRemember(d *configkey.Decoder, n configkey.Node, key string) (*Remember, error) {
	text, _ := configkey.Scalar(n)
	switch text {
	case "true":
		return new(Remember), nil
	case "false":
		return nil, nil
	}
	if _, err := time.ParseDuration(text); err != nil {
		return nil, d.Errorf(n, "%s must be true, false, or the time after which a response expires, as in 30m or 720h", key)
	}
	maxAge, err := d.Duration(n, key, maxResponseAge)
	return &Remember{maxAge}, err
}

// checkRememberKey verifies that the key remember is consistent with the role's other keys. subject names the role in
// errors, and keyNodes has the YAML node of each key that is present.
func checkRememberKey(d *configkey.Decoder, subject string, r Role, keyNodes map[string]configkey.Node) error {
	switch n := keyNodes["remember"]; {
	case r.Remember == nil:
	case r.Mode == topology.KindWhole:
		return d.Errorf(n, "%s has remember, which stores a response for each line: a program of mode: whole gives one for all lines", subject)
	case r.Speculate:
		return d.Errorf(n, "%s has remember, which makes one call for each line, and speculate, which may make two: remove one of them", subject)
	}
	return nil
}

// interpreterPattern matches the programs whose first argument is a script.
var interpreterPattern = regexp.MustCompile(`^((ba|da|z)?sh|python[0-9.]*|node|deno|bun|ruby|perl|php|lua|Rscript|julia)$`)

// RoleFingerprint returns the fingerprint of a program or an endpoint, as a Decider. Its Digest is a hash of everything
// that currently determines the role's responses. Its Changed function returns the name of one of the program's files
// that has changed since, or "". Credentials are excluded, so rotating one does not invalidate the cache. The hash must
// be identical on every machine and in every release.
func (f *File) RoleFingerprint(role string) responsecache.Decider {
	return f.fingerprint(role, roleversion.Fingerprinted, 0)
}

// RunFingerprint is RoleFingerprint for a run whose data directory lists the modules of its functions.
func (f *File) RunFingerprint(role string) responsecache.Decider {
	if f.IsShipped() { // Unless the caller has shipped its own fingerprint, it cannot match the modules to a version.
		return f.RoleFingerprint(role)
	}
	return f.fingerprint(role, roleversion.Fingerprinted, roleversion.PackageSource)
}

// RunFingerprints returns the fingerprints that the nodes of a run may have for a role. There is a second one if the command
// names a script of the project by its absolute path, which the nodes of a cluster do not see as part of the project.
func (f *File) RunFingerprints(role string) [][16]byte {
	const local, remote = roleversion.Fingerprinted, roleversion.Shipped | roleversion.Package | roleversion.ExecutableOnNode
	fingerprints, list := [][16]byte{f.fingerprint(role, local, roleversion.PackageSource).Digest}, f.Version(role, local)
	if !slices.Equal(list.Names(local, roleversion.PackageSource), list.Names(remote, roleversion.PackageSource)) {
		fingerprints = append(fingerprints, f.fingerprint(role, remote, roleversion.PackageSource).Digest)
	}
	return fingerprints
}

// The versions of a role that differ only in one of these settings share their responses. The fingerprints that releases have
// stored cover both, so each is left out of the role's family instead.
const (
	SettingBody        = "its body"        // the name of the key body among the Settings of a RoleSnapshot
	SettingInterpreter = "its interpreter" // only in a snapshot of release 0.9.0
)

// responseSettings returns the settings on which responses depend. Their names are for messages, and their order is part of
// the fingerprint.
func (f *File) responseSettings(role string) (settings roleversion.List) {
	add := func(name, format string, args ...any) {
		settings = append(settings, roleversion.Item{Kind: roleversion.Request, Name: name, Value: fmt.Sprintf(format, args...)})
	}
	r := f.withoutCredentials(role)
	add("its mode", "%q ", f.Roles[role].Mode)
	add("its command", "%q %q\n", r.Exec, r.Sh)
	if r.Function != nil {
		add("its function", "function %q\n", r.Function.Name)
		add(SettingInterpreter, "interpreter %q\n", r.Function.Interpreter)
		if r.Function.Args != "" {
			add("its args", "args %q %q\n", r.Function.Args, r.Function.VariableArgs)
		}
		if r.Function.TakesValues {
			add("its input", "input python\n")
		}
		if r.TakesBatchFrames() {
			add("its input", "input %s\n", r.Function.Input)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(r.Env)) {
		if !urltemplate.IsCredentialName(name) {
			add("env "+name, "env %q %q\n", name, string(r.Env[name]))
		}
	}
	if e := r.HTTP; e != nil {
		add("its method", "%q ", strings.ToUpper(cmp.Or(e.Method, http.MethodPost)))
		add("its URL", "%q\n", stripURLCredentials(string(e.URL)))
		for _, name := range slices.Sorted(maps.Keys(e.Header)) {
			if !urltemplate.IsCredentialName(name) {
				add("header "+strings.ToLower(name), "header %q %q\n", strings.ToLower(name), string(e.Header[name]))
			}
		}
	}
	if r.Body != "" {
		add(SettingBody, "body %q\n", r.Body)
	}
	return settings
}

// fingerprint hashes the settings of a role and its files of some kinds, unless the calling command has shipped its own hash.
func (f *File) fingerprint(role string, kinds, except roleversion.Kind) responsecache.Decider {
	if s := f.shippedFrom; s != nil && s.Caller.Fingerprint != [16]byte{} {
		return responsecache.Decider{Digest: s.Caller.Fingerprint, Changed: func() string { return "" }}
	}
	sum, familySum := sha256.New(), sha256.New()
	for _, s := range f.Version(role, roleversion.Request) {
		fmt.Fprint(sum, s.Value)
		if s.Name != SettingBody && s.Name != SettingInterpreter {
			fmt.Fprint(familySum, s.Value)
		}
	}
	versions := make(map[string]fileVersion)
	for _, name := range f.Version(role, kinds).Names(kinds, except) {
		versions[name] = f.statFile(name) // taken before hashing, so that no concurrent edit goes unnoticed
		digest, _ := f.hashFiles([]string{name})
		fmt.Fprintf(io.MultiWriter(sum, familySum), "file %q %s\n", name, digest)
	}
	var family []byte
	if r := f.Roles[role]; r.Body != "" || r.Function != nil {
		family = familySum.Sum(nil)[:16]
	}
	return responsecache.Decider{Digest: [16]byte(sum.Sum(nil)), Family: family, Changed: func() string {
		for name, before := range versions {
			if f.statFile(name) != before {
				return name
			}
		}
		return ""
	}}
}

// UsesCredentialVariable reports whether the settings of a role have a variable such as ${API_KEY}.
func (f *File) UsesCredentialVariable(role string) bool {
	variables := f.sources[f.DeclaredName(role)].variables
	if f.shippedFrom != nil {
		variables = f.shippedFrom.Variables
	}
	return slices.ContainsFunc(variables, urltemplate.IsCredentialName)
}

// BodyWithoutCredentials returns the key body of a role, with a placeholder for each variable that is a credential.
func (f *File) BodyWithoutCredentials(role string) string { return f.withoutCredentials(role).Body }

// withoutCredentials returns a role in a form that is independent of the file's directory, with a placeholder for each
// variable that is a credential.
func (f *File) withoutCredentials(role string) Role {
	// Take the role in the serialized form in which it is shipped to other nodes, and rebuild it below with the directory
	// "/". If this File was itself shipped here, shippedFrom already has that form, and overrides has its variables.
	spec, values := f.shippedFrom, maps.Clone(f.overrides)
	if spec == nil {
		spec, values = new(f.toShippedSpec(role)), f.Variables(role)
	}
	for name := range values {
		if urltemplate.IsCredentialName(name) {
			values[name] = "0" // the placeholder
		}
	}
	r, err := spec.toRole(role, "/", values)
	if err != nil || r.HTTP == nil && !r.runsProgram() { // The placeholder is invalid there, or the role was built in Go.
		return f.Roles[role]
	}
	return r
}

// stripURLCredentials returns url without its user, password, and credential parameters. The URL may contain {json:...}
// placeholders. A parameter with such a placeholder is record data, and is retained.
func stripURLCredentials(url string) string {
	url, query, _ := strings.Cut(url, "?")
	scheme, rest, _ := strings.Cut(url, "://")
	host, path, _ := strings.Cut(rest, "/")
	host = host[strings.LastIndexByte(host, '@')+1:]
	parameters := slices.DeleteFunc(strings.Split(query, "&"), urltemplate.IsCredentialParameter)
	return scheme + "://" + host + "/" + path + "?" + strings.Join(parameters, "&")
}

// programAndScript returns the first word of a command. If that is an interpreter, it also returns the first argument
// that is not a flag.
func programAndScript(words []string) []string {
	if len(words) > 1 && isInterpreter(words[0]) {
		if i := slices.IndexFunc(words[1:], func(word string) bool { return !strings.HasPrefix(word, "-") }); i >= 0 {
			return []string{words[0], words[1+i]}
		}
	}
	return words[:min(len(words), 1)]
}

// A fileVersion changes whenever a file is written. It is zero for a missing file.
type fileVersion struct{ size, modTimeNanos int64 }

// statFile returns the current version of a file. A relative name is resolved against Dir.
func (f *File) statFile(name string) fileVersion {
	if !filepath.IsAbs(name) {
		name = filepath.Join(f.Dir, name)
	}
	info, err := os.Stat(name)
	if err != nil {
		return fileVersion{}
	}
	return fileVersion{info.Size(), info.ModTime().UnixNano()}
}
