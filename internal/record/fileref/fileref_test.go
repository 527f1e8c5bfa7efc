package fileref

import (
	"io/fs"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

var testDigest = strings.Repeat("0a", 16)

func TestOf(t *testing.T) {
	for text, want := range map[string]bool{
		"object 5 " + testDigest + " n a version with spaces": true,
		"output 0 " + testDigest + " n ":                      true,
		"":                                                    false,
		"output 5 " + testDigest + " n":                       false,
		"output -1 " + testDigest + " n v":                    false,
		"other 5 " + testDigest + " n v":                      false,
		"output 5 0/../" + testDigest[5:] + " n v":            false,
	} {
		if ref, ok := Of(map[string]string{Header: text}); ok != want || ok && ref.String() != text {
			t.Errorf("Of(%q) = %v, %t, want %t", text, ref, ok, want)
		}
	}
}

// FuzzOf checks that a parsed reference survives encoding, and that its digest is safe as a file name.
func FuzzOf(f *testing.F) {
	f.Add("input 70000000 " + testDigest + " node 1-2-3-4")
	f.Fuzz(func(t *testing.T, text string) {
		ref, ok := Of(map[string]string{Header: text})
		again, _ := Of(map[string]string{Header: ref.String()})
		if ok && (again != ref || ref.Size < 0 || filepath.Base(ref.Digest) != ref.Digest) {
			t.Errorf("%q gives %+v, and then %+v", text, ref, again)
		}
	})
}

func TestAttributesBelongToOneBody(t *testing.T) {
	modTime := time.Unix(-86400, 999)
	header := map[string]string{HeaderAttributes: EncodeAttributes(Attributes{fs.ModeSetuid | 0o750, modTime}, []byte("a"))}
	if got, ok := AttributesOf(header, []byte("a")); !ok || got.Perm != 0o750 || !got.ModTime.Equal(modTime) {
		t.Errorf("got %v, %t, want mode 750 and %v", got, ok, modTime)
	}
	if got, ok := AttributesOf(header, []byte("b")); ok {
		t.Errorf("other content has the attributes %v", got)
	}
}

// FuzzAttributesOf checks that no header yields more than permission bits.
func FuzzAttributesOf(f *testing.F) {
	f.Add("40006755 1 2 0")
	f.Fuzz(func(t *testing.T, text string) {
		if a := InputAttributesOf(map[string]string{HeaderAttributes: text}, nil); a.Perm != a.Perm.Perm() {
			t.Errorf("%q gives the mode %v", text, a.Perm)
		}
	})
}
