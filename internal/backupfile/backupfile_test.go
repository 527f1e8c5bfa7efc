package backupfile

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"testing"
)

// fileOf returns a file with one section for each content.
func fileOf(t testing.TB, contents ...[]byte) []byte {
	var file bytes.Buffer
	err := Write(&file, func(w io.Writer) (err error) {
		for _, content := range contents {
			err = errors.Join(err, WriteSection(w, Section{Kind: KindShard}, func(w io.Writer) error {
				_, err := w.Write(content)
				return err
			}))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return file.Bytes()
}

func TestSectionsRoundTrip(t *testing.T) {
	large := make([]byte, maxFrameBytes+1)
	_, _ = rand.NewChaCha8([32]byte{}).Read(large)
	want := [][]byte{[]byte("first"), {}, large, []byte("last")}
	file := fileOf(t, want...)
	if _, err := Verify(bytes.NewReader(file)); err != nil {
		t.Fatal(err)
	}
	var got [][]byte
	err := Read(bytes.NewReader(file), func(_ Section, r io.Reader) error {
		content, err := io.ReadAll(r)
		got = append(got, content)
		return err
	})
	if err != nil || !slices.EqualFunc(got, want, bytes.Equal) {
		t.Errorf("got %.10q and %v, want %.10q", got, err, want)
	}
}

func TestVerifyFindsAnyDamage(t *testing.T) {
	file := fileOf(t, []byte("some state"))
	for i := range file {
		flipped := bytes.Clone(file)
		flipped[i] ^= 1
		for damage, data := range map[string][]byte{"flipped": flipped, "truncated": file[:i], "extended": slices.Concat(file, file[i:])} {
			if _, err := Verify(bytes.NewReader(data)); err != ErrDamaged {
				t.Errorf("%s at byte %d: got %v, want %v", damage, i, err, ErrDamaged)
			}
		}
	}
}

// FuzzReadSections checks that a list of sections is accepted only together with its end.
func FuzzReadSections(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x02{}\x00\x00\x00\x01x\x00\x00\x00\x00\x00\x00\x00\x00"))
	f.Add(fileOf(f, []byte("some state")))
	f.Fuzz(func(t *testing.T, data []byte) {
		skip := func(Section, io.Reader) error { return nil }
		_ = Read(bytes.NewReader(data), skip) // must not panic
		r := bytes.NewReader(data)
		if ReadSections(r, skip) == nil && ReadSections(bytes.NewReader(data[:len(data)-r.Len()-1]), skip) == nil {
			t.Errorf("%q is accepted without its last byte", data)
		}
	})
}
