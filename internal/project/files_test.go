package project

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
)

// writeTree creates files in a new directory. A text that starts with "-> " makes a symbolic link.
func writeTree(t *testing.T, files map[string]string) string {
	dir := t.TempDir()
	for name, text := range files {
		path := filepath.Join(dir, name)
		err := os.MkdirAll(filepath.Dir(path), 0o700)
		if target, isLink := strings.CutPrefix(text, "-> "); isLink && err == nil {
			err = os.Symlink(target, path)
		} else if err == nil {
			err = os.WriteFile(path, []byte(text), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestList(t *testing.T) {
	for name, c := range map[string]struct {
		files               map[string]string
		dir, want, wantLink string
	}{
		"hidden entries and installed packages": {want: ".python-version a.py lib", files: map[string]string{
			"a.py": "", ".env": "", ".python-version": "", ".git/config": "", "lib/.token": "", "lib/node_modules/x/i.js": "",
			"__pycache__/a.pyc": "", "venv/pyvenv.cfg": "", "venv/bin/python": "",
		}},
		"what belongs to a run": {want: "config config/pipeline.json short", files: map[string]string{
			"state/pipeline.json": "", "state/secret": "", "node/node.json": "", "node/lock": "", "config/pipeline.json": "",
			"key": strings.Repeat("0a", 32) + "\n", "short": "0a0a\n", "input": "",
		}},
		"gitignore": {want: "data data/keep.csv lib lib/b.tmp lib/top", files: map[string]string{
			".gitignore": "*.tmp\r\n/top\ndata/**\n!data/keep.csv\nbuild/\n", "a.tmp": "", "top": "", "lib/top": "", "build/x": "",
			"data/a.csv": "", "data/keep.csv": "", "lib/.gitignore": "!b.tmp\nlocal\n", "lib/b.tmp": "", "lib/local": "",
		}},
		"gitignore of the repository": {dir: "apps/one", want: "a.py", files: map[string]string{
			".git/HEAD": "", ".gitignore": "*.pem\n/apps/one/big\n", "apps/.gitignore": "one/own\n",
			"apps/one/a.py": "", "apps/one/k.pem": "", "apps/one/big": "", "apps/one/own": "",
		}},
		"a project that its repository ignores": {dir: "scratch/one", want: "a.py", files: map[string]string{
			".git/HEAD": "", ".gitignore": "scratch\n", "scratch/one/a.py": "",
		}},
		"links": {want: "a.py b.py lib lib/c.py v2", wantLink: "gone outside settings", files: map[string]string{
			"a.py": "", "b.py": "-> a.py", "lib/c.py": "", "v2": "-> lib", ".env": "", "settings": "-> .env", "outside": "-> ..", "gone": "-> x",
		}},
	} {
		t.Run(name, func(t *testing.T) {
			listing, err := List(filepath.Join(writeTree(t, c.files), c.dir), func(name string, _ fs.FileInfo) bool { return name == "input" })
			if got, links := sortedNames(listing), strings.Join(listing.SkippedLinks, " "); got != c.want || links != c.wantLink || err != nil {
				t.Errorf("got %q without the links %q (%v), want %q without %q", got, links, err, c.want, c.wantLink)
			}
		})
	}
}

func TestFitSize(t *testing.T) {
	fit := func(entries ...Entry) string {
		listing := Listing{Entries: entries, rules: make(map[string]string)}
		dropped, err := listing.FitSize(func(name string) bool { return name != "listed" })
		return fmt.Sprint(len(listing.Entries), dropped, err)
	}
	a, b := Entry{Name: "a.bin", Bytes: 60 << 20}, Entry{Name: "b.bin", Bytes: 40 << 20}
	for _, c := range []struct{ got, want string }{
		{fit(b, a, Entry{Name: "listed", Bytes: 1}), "3 [] <nil>"},
		{fit(Entry{Name: "small", Bytes: 1}, b, a), `3 [] its files have 101MiB, more than 100MiB; the largest: "a.bin" (60MiB), "b.bin" (40MiB): add`},
		{fit(a, Entry{"code.py", 1, true}, Entry{"data.csv", 50 << 20, true}), "2 [data.csv] <nil>"},
	} {
		if !strings.HasPrefix(c.got, c.want) {
			t.Errorf("got %s, want %s", c.got, c.want)
		}
	}
}

func TestListInGitWorkTree(t *testing.T) {
	tier.Need(t, "git")
	for name, c := range map[string]struct {
		script, dir, want string
		rules             map[string]string // a part of the rule against each name
	}{
		"exclude files": {script: "touch a local own; echo local >>.git/info/exclude; echo own >$XDG_CONFIG_HOME/git/ignore", want: "a",
			rules: map[string]string{"local": `.git/info/exclude has "local"`, "own": `git/ignore has "own"`, "a": ""}},
		"core.excludesFile": {script: "touch a b c; printf 'b\nc' >~/mine; git config core.excludesFile '~/mine'; echo '!c' >.gitignore", want: "a c"},
		"tracked files": {script: "mkdir -p lib/x; touch lib/x/a lib/b lib/.c; git add lib/x lib/.c; echo lib/ >.gitignore", want: "lib lib/x lib/x/a",
			rules: map[string]string{"lib/b": `line 1 of .gitignore has "lib/"`, "lib/.c": "hidden"}},
		"a subfolder": {script: "mkdir p; touch p/a p/b p/c; git add p/c; printf '/p/b\nc' >>.git/info/exclude", dir: "p", want: "a c"},
		"an excluded project": {dir: "p", want: "a",
			script: "mkdir p; touch p/a p/b p/k.pem; printf '/*\nb' >>.git/info/exclude; echo '*.pem' >.gitignore"},
		"a tracked project in an ignored directory": {dir: "build/p", want: "a",
			script: "mkdir -p build/p; touch build/p/a build/p/k.pem; git add build/p/a; echo build/ >.gitignore"},
		"a tracked project that is excluded": {script: "mkdir p; touch p/a p/b; git add p/a; echo '*' >.git/info/exclude", dir: "p", want: "a"},
		"core.ignoreCase": {want: "A.pem",
			script: "git config core.ignoreCase true; touch A.pem K.PEM key; git add A.pem; printf '*.pem\\nKEY' >.gitignore"},
		"a nested repository": {want: "b sub sub/a",
			script: "touch b; echo a >.gitignore; git init -q sub; cd sub; touch a b; git add a; mkdir -p .git/info; echo b >.git/info/exclude"},
		"a linked work tree": {dir: "tree", want: "a", script: "git -c user.name=n -c user.email=e commit -q --allow-empty -m m; " +
			"git worktree add -q tree; touch tree/a tree/b; echo b >>.git/info/exclude"},
		"a broken repository": {script: "touch a b; echo a >>.git/info/exclude; echo b >.gitignore; echo junk >.git/index", want: "a"},
	} {
		t.Run(name, func(t *testing.T) {
			home, dir := writeTree(t, map[string]string{"git/ignore": ""}), t.TempDir()
			t.Setenv("HOME", home)
			t.Setenv("XDG_CONFIG_HOME", home)
			cmd := exec.CommandContext(t.Context(), "sh", "-ec", "git init -q; mkdir -p .git/info; "+c.script)
			cmd.Dir = dir
			cmd.Env = []string{"HOME=" + home, "XDG_CONFIG_HOME=" + home, "PATH=" + os.Getenv("PATH")}
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			listing, err := List(filepath.Join(dir, c.dir), func(string, fs.FileInfo) bool { return false })
			if got := sortedNames(listing); got != c.want || err != nil {
				t.Errorf("got %q (%v), want %q", got, err, c.want)
			}
			for name, want := range c.rules {
				if got := listing.RuleAgainst(name); !strings.Contains(got, want) || want == "" && got != "" {
					t.Errorf("the rule against %s is %q, want %q", name, got, want)
				}
			}
		})
	}
}

func sortedNames(listing Listing) string {
	var names []string
	for _, entry := range listing.Entries {
		names = append(names, entry.Name)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}
