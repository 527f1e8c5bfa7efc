package project

import (
	"maps"
	"strings"
	"testing"
	"testing/fstest"
)

const (
	manifestWithoutDev = "[project]\nname = 'shop'\ndependencies = ['requests']\n"
	lockWithoutDev     = `version = 1
[[package]]
name = "idna"
version = "3.1"
[[package]]
name = "requests"
version = "2.1"
dependencies = [{ name = "idna" }]
#requests
[[package]]
name = "shop"
source = { virtual = "." }
dependencies = [{ name = "requests" }]
[package.metadata]
requires-dist = [{ name = "requests" }]
#shop
`
	devOfShop = `[package.metadata.requires-dev]
dev = [{ name = "pytest" }, { name = "requests", extras = ["socks"] }]
[package.dev-dependencies]
dev = [{ name = "pytest" }, { name = "requests", extra = ["socks"] }]
[[package]]
name = "pysocks"
version = "1.7"
[[package]]
name = "pytest"
version = "8.0"
dependencies = [{ name = "idna" }]
`
	devOfRequests = "resolution-markers = ['a', 'b']\n[package.optional-dependencies]\nsocks = [{ name = 'pysocks' }]\n"
)

var lockWithDev = strings.NewReplacer("#shop", devOfShop, "#requests", devOfRequests).Replace(lockWithoutDev)

func TestDevGroupDoesNotCount(t *testing.T) {
	const (
		devGroup  = "[dependency-groups]\ndev = ['pytest', {include-group = 'lint'}]\nlint = ['ruff']\n"
		defaults  = "[tool.uv]\ndefault-groups = ['dev', 'lint']\n"
		workspace = "version = 1\n[manifest]\nmembers = ['a']\n[[package]]\nname = 'a'\ndependencies = [{name = 'b'}]\n[[package]]\nname = 'b'\nversion = '1'\n"
	)
	edit := func(text, old, new string) [2]string { return [2]string{text, strings.Replace(text, old, new, 1)} }
	addDev := [2]string{manifestWithoutDev, manifestWithoutDev + devGroup}
	for _, c := range []struct {
		name           string
		manifest, lock [2]string // before and after
		settings       Settings
		counts         bool
	}{
		{name: "first dev packages", manifest: addDev, lock: [2]string{lockWithoutDev, lockWithDev}},
		{name: "older form, from Git", manifest: [2]string{"", "[tool.uv]\ndev-dependencies = ['a']\n[tool.uv.sources]\na = {git = 'b'}\n"}},
		{name: "newer dev package", lock: edit(lockWithDev, "8.0", "8.1")},
		{name: "package of both groups", lock: edit(lockWithDev, "3.1", "3.2"), counts: true},
		{name: "extra that the project needs", lock: edit(lockWithDev, `dependencies = [{ name = "requests" }]`, `dependencies = [{ name = "requests", extra = ["socks"] }]`), counts: true},
		{name: "package of another group", lock: edit(strings.ReplaceAll(lockWithDev, "dev = ", "prod = "), "8.0", "8.1"), counts: true},
		{name: "included group that is installed", manifest: edit(devGroup+defaults, "ruff", "black"), counts: true},
		{name: "package of a workspace's member", lock: edit(workspace, "'1'", "'2'"), counts: true},
		{name: "lock without a project", lock: edit("[[package]]\nname = 'b'\nversion = '1'\n", "'1'", "'2'"), counts: true},
		{name: "dependency", manifest: edit(manifestWithoutDev, "requests", "httpx"), counts: true},
		{name: "malformed", manifest: [2]string{"[a", "[b"}, counts: true},
		{name: "setup may install it", manifest: addDev, settings: Settings{Setup: "uv sync"}, counts: true},
		{name: "named under lock", manifest: addDev, settings: Settings{Lock: []string{"pyproject.toml"}}, counts: true},
	} {
		var digests [2]map[string]string
		for i := range digests {
			files := fstest.MapFS{"pyproject.toml": {Data: []byte(c.manifest[i])}, "uv.lock": {Data: []byte(c.lock[i])}}
			recipe, err := RecipeOf(files, c.settings)
			if err != nil {
				t.Fatal(err)
			}
			digests[i] = ResultDigests(files, c.settings, recipe)
		}
		if counts := !maps.Equal(digests[0], digests[1]); counts != c.counts {
			t.Errorf("%s: the edit counts: got %v, want %v", c.name, counts, c.counts)
		}
	}
}

// No document, however it misuses the known keys, makes the digests panic or vary.
func FuzzDigestWithout(f *testing.F) {
	f.Add(lockWithDev)
	f.Add("package = [1, {name = 2, source = {editable = [1]}}]\nmanifest = {members = [[], {}]}\ntool.uv.default-groups = [{}]")
	f.Fuzz(func(t *testing.T, text string) {
		groups := devOnlyGroups([]byte(text))
		for _, strip := range []func(tomlTable, []string){stripManifest, stripLock} {
			if a, b := digestWithout([]byte(text), groups, strip), digestWithout([]byte(text), groups, strip); a != b {
				t.Errorf("got %s and then %s", a, b)
			}
		}
	})
}
