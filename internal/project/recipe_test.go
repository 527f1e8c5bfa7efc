package project

import (
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

func mapFS(files map[string]string) fstest.MapFS {
	tree := make(fstest.MapFS)
	for name, text := range files {
		tree[name] = &fstest.MapFile{Data: []byte(text)}
	}
	return tree
}

func TestRecipeOf(t *testing.T) {
	for name, c := range map[string]struct {
		files    map[string]string
		settings Settings
		want     string
	}{
		"nothing to build": {files: map[string]string{"pyproject.toml": "", "package.json": ""}, want: "[] []"},
		"uv before pip": {files: map[string]string{"uv.lock": "", "requirements.txt": "", "pyproject.toml": "", ".python-version": ""},
			want: "[uv] [.python-version pyproject.toml uv.lock]"},
		"two languages": {files: map[string]string{"requirements.txt": "", "package.json": "", "package-lock.json": "", "a.py": ""},
			want: "[pip npm] [package-lock.json package.json requirements.txt]"},
		"includes": {want: "[pip] [c.txt lib/pyproject.toml req/a b.txt req/base.txt requirements.txt w/x.whl]", files: map[string]string{
			"requirements.txt": "six # -r no.txt\n-rreq/base.txt\n-e ./lib[extra]\nw/x.whl\n-r ../outside.txt\n-r https://example.com/r.txt\n",
			"req/base.txt":     "--constraint=../c.txt\n--requirement \\\n 'a b.txt'\n-r ../requirements.txt\n",
			"req/a b.txt":      "", "c.txt": "", "no.txt": "", "lib/pyproject.toml": "", "lib/code.py": "", "w/x.whl": "", "six": "",
		}},
		"setup": {files: map[string]string{"uv.lock": "", "env.yml": "", "package.json": ""}, settings: Settings{Setup: "make", Lock: []string{"env.yml"}},
			want: "[setup] [env.yml package.json uv.lock]"},
		"a workspace": {want: "[npm] [lib/package.json package-lock.json]", files: map[string]string{
			"package-lock.json": `{"packages":{"node_modules/lib":{"link":true,"resolved":"lib"}}}`, "lib/package.json": "", "lib/a.js": "",
		}},
		"a missing lock file": {settings: Settings{Setup: "make", Lock: []string{"env.yml"}}, want: `lock names "env.yml", which is no file of the project`},
	} {
		recipe, err := RecipeOf(mapFS(c.files), c.settings)
		var tools []Tool
		for _, step := range recipe {
			tools = append(tools, step.Tool)
		}
		got := fmt.Sprint(tools, slices.Sorted(maps.Keys(recipe.LockFiles())))
		if err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestKey(t *testing.T) {
	keyWith := func(python string, settings Settings, edited string) string {
		files := map[string]string{"requirements.txt": "-r base.txt", "base.txt": "six", "pyproject.toml": "", "a.py": ""}
		files[edited] += "\n"
		recipe, err := RecipeOf(mapFS(files), settings)
		if err != nil {
			t.Fatal(err)
		}
		return recipe.Key(func(string) string { return python })
	}
	original := keyWith("3.11", Settings{}, "README")
	if keyWith("3.11", Settings{Dir: ".."}, "a.py") != original {
		t.Error("an edit of the code changes the key")
	}
	keys := []string{
		original, keyWith("3.12", Settings{}, "README"), keyWith("3.11", Settings{}, "base.txt"), keyWith("3.11", Settings{}, "pyproject.toml"),
		keyWith("3.11", Settings{Setup: "a"}, "README"), keyWith("3.11", Settings{Setup: "b"}, "README"),
	}
	if len(slices.Compact(slices.Sorted(slices.Values(keys)))) != len(keys) {
		t.Errorf("got %q, want different keys", keys)
	}
}

// Each case edits one file. The key changes unless the build does not read it, and the stored versions of roles never do.
func TestFurtherInputs(t *testing.T) {
	const uvWorkspace = "[tool.uv]\nworkspace = {members = ['libs/*']}"
	for name, c := range map[string]struct {
		files        map[string]string
		setup        string
		edited, text string
		isRead       bool
	}{
		"uv member":      {map[string]string{"uv.lock": "", "pyproject.toml": uvWorkspace}, "", "libs/a/pyproject.toml", "", true},
		"uv member code": {map[string]string{"uv.lock": "", "pyproject.toml": uvWorkspace}, "", "libs/a/a.py", "", false},
		"uv path":        {map[string]string{"uv.lock": `source = { editable = "a" }`}, "", "a/setup.py", "", true},
		"uv wheel":       {map[string]string{"uv.lock": `source = { path = "a.whl" }`, "a.whl": "1"}, "", "a.whl", "2", true},
		"UTF-16":         {map[string]string{"requirements.txt": "\xff\xfe-\x00r\x00a\x00"}, "", "a", "", true},
		"UTF-16BE":       {map[string]string{"requirements.txt": "\xfe\xff\x00-\x00r\x00a"}, "", "a", "", true},
		"UTF-32":         {map[string]string{"requirements.txt": "\xff\xfe\x00\x00-\x00\x00\x00r\x00\x00\x00a\x00\x00\x00"}, "", "a", "", true},
		"coding":         {map[string]string{"requirements.txt": "# coding: latin-1\n-r \xe9"}, "", "é", "", true},
		"find-links":     {map[string]string{"requirements.txt": "--find-links ./w\nsix"}, "", "w/six.whl", "", true},
		"shrinkwrap":     {map[string]string{"package-lock.json": ""}, "", "npm-shrinkwrap.json", "", true},
		"npm member":     {map[string]string{"package-lock.json": "", "package.json": `{"workspaces":["p/**"]}`}, "", "p/a/b/package.json", "", true},
		"npm setting":    {map[string]string{"package-lock.json": ""}, "", ".npmrc", "omit[]=dev", true},
		"npm token":      {map[string]string{"package-lock.json": ""}, "", ".npmrc", "//r.example/:_authToken=x", false},
		"poetry.toml":    {map[string]string{}, "make", "poetry.toml", "", true},
		"poetry.lock":    {map[string]string{}, "make", "poetry.lock", "", true},
		"pnpm member":    {map[string]string{"pnpm-lock.yaml": "importers:\n\n  .: {}\n\n  p/a:\n    x: y\n"}, "make", "p/a/package.json", "", true},
	} {
		before, err := RecipeOf(mapFS(c.files), Settings{Setup: c.setup})
		c.files[c.edited] = c.text
		after, errAfter := RecipeOf(mapFS(c.files), Settings{Setup: c.setup})
		describe := func(string) string { return "" }
		if hasChanged := before.Key(describe) != after.Key(describe); hasChanged != c.isRead || err != nil || errAfter != nil {
			t.Errorf("%s: the key changes: %v (%v, %v), want %v", name, hasChanged, err, errAfter, c.isRead)
		}
		isPrivate := func(name string) bool { return name == NPMSettingsFile || name == "poetry.toml" }
		if !maps.Equal(before.LockFiles(), after.LockFiles()) || slices.ContainsFunc(after.RequiredFiles(), isPrivate) {
			t.Errorf("%s: got the lock files %v, of which %v are shipped, want %v", name, after.LockFiles(), after.RequiredFiles(), before.LockFiles())
		}
	}
}

func TestInstallScripts(t *testing.T) {
	for name, c := range map[string]struct {
		root, member, npmrc string
		want                bool
	}{
		"other scripts":  {root: `"build":"x"`, member: `"test":"x"`},
		"the root's":     {root: `"prepare":"x"`, want: true},
		"a member's":     {member: `"postinstall":"x"`, want: true},
		"ignore-scripts": {root: `"prepare":"x"`, npmrc: "ignore-scripts"},
	} {
		recipe, _ := RecipeOf(mapFS(map[string]string{"package-lock.json": "", ".npmrc": c.npmrc,
			"package.json": `{"workspaces":{"packages":["a"]},"scripts":{` + c.root + "}}", "a/package.json": `{"scripts":{` + c.member + "}}"}), Settings{})
		if recipe[0].HasInstallScripts != c.want {
			t.Errorf("%s: got %v, want %v", name, recipe[0].HasInstallScripts, c.want)
		}
	}
}

func TestPipInstallsOnlyPackages(t *testing.T) {
	for pyproject, want := range map[string]bool{
		"": false, "[build-system]": true, "[project]\nname = 'a'": true, "[build-system]\n[tool.poetry]\npackage-mode = true": true,
		"[build-system]\n[tool.poetry]\npackage-mode = false": false, "tool.poetry.package-mode = false\n[project]": false,
	} {
		recipe, _ := RecipeOf(mapFS(map[string]string{"requirements.txt": "", "pyproject.toml": pyproject}), Settings{})
		if got := strings.Contains(recipe[0].Command, pipInstall); got != want {
			t.Errorf("%q is installed: %v, want %v", pyproject, got, want)
		}
	}
}

func TestGapsOf(t *testing.T) {
	for names, want := range map[string]int{"poetry.lock": 1, "poetry.lock requirements.txt": 0, "uv.lock yarn.lock pnpm-lock.yaml": 1, "pdm.lock yarn.lock": 2} {
		files := make(map[string]string)
		for name := range strings.FieldsSeq(names) {
			files[name] = ""
		}
		if got := GapsOf(mapFS(files), Settings{}); len(got) != want || GapsOf(mapFS(files), Settings{Setup: "make"}) != nil {
			t.Errorf("%s: got %v, want %d gaps, and none with setup", names, got, want)
		}
	}
}

func FuzzNPMSettings(f *testing.F) {
	const npmrc = "\ufefflegacy-peer-deps = true # secret\r\nregistry=https://secret\n//r/:_authToken=secret\n; ignore-scripts\n" +
		"omit[]=dev\rallow-scripts=git+https://secret@h/r\ninstall-links\n[section]\nforce=secret"
	if got, want := string(filterNPMSettings([]byte(npmrc))), "legacy-peer-deps=true\nomit[]=dev\ninstall-links=true\n"; got != want {
		f.Errorf("got %q, want %q", got, want)
	}
	f.Add(npmrc)
	f.Fuzz(func(t *testing.T, text string) {
		once := string(filterNPMSettings([]byte(text)))
		if twice := string(filterNPMSettings([]byte(once))); twice != once || strings.Contains(once, "://") {
			t.Errorf("got %q, and on a node %q", once, twice)
		}
	})
}

func TestLocalNodePackages(t *testing.T) {
	for entry, want := range map[string]struct{ isOutside, isCopied bool }{
		`"link":true,"resolved":"lib"`:    {},
		`"resolved":"file:lib.tgz"`:       {},
		`"resolved":"file:lib"`:           {isCopied: true},
		`"link":true,"resolved":"../lib"`: {isOutside: true},
	} {
		files := map[string]string{"package-lock.json": `{"packages":{"node_modules/lib":{` + entry + `}}}`, "lib/package.json": ""}
		recipe, err := RecipeOf(mapFS(files), Settings{})
		if err != nil || strings.Contains(recipe[0].Obstacle, "outside") != want.isOutside || recipe[0].CopiesCode != want.isCopied {
			t.Errorf("%s: got %+v, %v, want %+v", entry, recipe, err, want)
		}
	}
}

func FuzzParseRequirements(f *testing.F) {
	f.Add("-r a.txt\n-e ./lib[x]\n-c '../b' # c\nx @ file:///etc/passwd\n-r /etc/passwd\n")
	f.Fuzz(func(t *testing.T, text string) {
		included, packages := parseRequirements("dir/requirements.txt", decodeRequirements([]byte(text)))
		for _, name := range append(included, packages...) {
			if !fs.ValidPath(name) {
				t.Errorf("%q leads out of the project", name)
			}
		}
	})
}
