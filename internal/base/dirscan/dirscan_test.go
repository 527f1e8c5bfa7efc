package dirscan

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func write(t *testing.T, dir, name, text string) {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := cmp.Or(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
}

func skipNothing(string, bool) bool { return false }

func TestScanFollowsLinksOnce(t *testing.T) {
	root, outside := t.TempDir(), t.TempDir()
	write(t, outside, "m", "1")
	if err := cmp.Or(os.Symlink(outside, filepath.Join(root, "models")), os.Symlink(root, filepath.Join(outside, "loop"))); err != nil {
		t.Fatal(err)
	}
	before := Scan(root, skipNothing)
	write(t, outside, "m", "22")
	if changed, missing := before.ChangedIn(Scan(root, skipNothing)); !slices.Equal(changed, []string{"models/m"}) || missing != nil {
		t.Errorf("got %q changed and %q missing, want only models/m changed", changed, missing)
	}
}

func TestLargeDirectoryHidesNoOther(t *testing.T) {
	root := t.TempDir()
	write(t, root, "big/first", "1")
	write(t, root, "models/m", "1")
	before := Scan(root, skipNothing)
	for i := range maxDirectoryEntries {
		if err := os.Link(filepath.Join(root, "big/first"), filepath.Join(root, fmt.Sprint("big/", i))); err != nil {
			t.Fatal(err)
		}
	}
	write(t, root, "models/m", "22")
	after := Scan(root, skipNothing)
	changed, missing := before.ChangedIn(after)
	if !slices.Equal(after.Unread, []string{"big"}) || !slices.Equal(changed, []string{"models/m"}) || missing != nil {
		t.Errorf("got %q unread, %q changed and %q missing, want big unread and models/m changed", after.Unread, changed, missing)
	}
}

func TestLogOfEitherProcessIsNoChange(t *testing.T) {
	before := Listing{Files: map[string]string{"monday": "", "tuesday": "1"}}
	if changed, missing := before.ChangedIn(Listing{Files: map[string]string{"monday": "1", "tuesday": ""}}); changed != nil || missing != nil {
		t.Errorf("got %q changed and %q missing, want neither", changed, missing)
	}
}
