package project

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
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
			var names []string
			for _, entry := range listing.Entries {
				names = append(names, entry.Name)
			}
			slices.Sort(names)
			if got, links := strings.Join(names, " "), strings.Join(listing.SkippedLinks, " "); got != c.want || links != c.wantLink || err != nil {
				t.Errorf("got %q without the links %q (%v), want %q without %q", got, links, err, c.want, c.wantLink)
			}
		})
	}
}

func TestCheckSize(t *testing.T) {
	entries := []Entry{{"small", 0}, {"b.bin", 40 << 20}, {"a.bin", 60 << 20}}
	if err := CheckSize(entries); err != nil {
		t.Errorf("at the limit: %v", err)
	}
	entries[0].Bytes = 1
	const want = `its files have 101MiB, more than 100MiB; the largest: "a.bin" (60MiB), "b.bin" (40MiB): add`
	if err := CheckSize(entries); err == nil || !strings.HasPrefix(err.Error(), want) {
		t.Errorf("got %v, want %s", err, want)
	}
}
