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
		included, packages := parseRequirements("dir/requirements.txt", text)
		for _, name := range append(included, packages...) {
			if !fs.ValidPath(name) {
				t.Errorf("%q leads out of the project", name)
			}
		}
	})
}
