package delta

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func randomBytes(rnd *rand.Rand, n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(rnd.Uint32())
	}
	return b
}

// edited returns a copy of value in which up to 30 bytes are replaced by 30 others.
func edited(rnd *rand.Rand, value []byte) []byte {
	at := rnd.IntN(len(value) - 30)
	return slices.Concat(value[:at], randomBytes(rnd, 30), value[at+rnd.IntN(31):])
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func checkVersion(t *testing.T, path string, want []byte) {
	t.Helper()
	if got, err := ReadVersion(path, Checksum(want)); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("got %d bytes and %v, want the %d bytes that were stored", len(got), err, len(want))
	}
}

func TestSmallEditsGiveSmallPatches(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 1))
	base := randomBytes(rnd, 20_000)
	value, patches := base, [][]byte(nil)
	for i := range 200 {
		next := edited(rnd, value)
		value, patches = next, append(patches, Diff(value, next))
		if got, err := Apply(base, len(value), patches...); err != nil || !bytes.Equal(got, value) || len(patches[i]) > 128 {
			t.Fatalf("edit %d: a patch of %d bytes gives %d bytes and %v", i, len(patches[i]), len(got), err)
		}
	}
	if _, err := Apply(base, len(value)-1, patches...); err != ErrMismatch {
		t.Errorf("beyond the limit: got %v, want ErrMismatch", err)
	}
	if _, err := Apply(edited(rnd, base), 1<<20, patches[0]); err != ErrMismatch {
		t.Errorf("with another base: got %v, want ErrMismatch", err)
	}
}

func FuzzPatch(f *testing.F) {
	text := bytes.Repeat([]byte("0123456789"), 10)
	f.Add(text, text[3:])
	f.Add(text, Diff(text, text[3:]))
	f.Add([]byte{}, appendFrame(nil, 1, Diff(nil, text)))
	f.Fuzz(func(t *testing.T, base, other []byte) {
		if got, err := Apply(base, len(other), Diff(base, other)); err != nil || !bytes.Equal(got, other) {
			t.Errorf("got %q and %v, want %q", got, err, other)
		}
		if got, _ := Apply(base, 1000, other, other); len(got) > 1000 {
			t.Errorf("got %d bytes, want at most 1000", len(got))
		}
		_, _ = decodeFile("", other).version(1)
	})
}

// Over several compactions, a change costs the same for a value of ten times the size, and committed versions survive.
func TestFileWritesOnlyChanges(t *testing.T) {
	for _, size := range []int{MinValueBytes, 10 * MinValueBytes} {
		rnd, path := rand.New(rand.NewPCG(2, 2)), filepath.Join(t.TempDir(), "f")
		first := randomBytes(rnd, size)
		_, err := Store(path, first, false)
		must(t, err)
		value, changes, written := first, int64(0), int64(0)
		for compactions := 0; compactions < 2; changes++ {
			before, _ := os.Stat(path)
			previous := value
			value = edited(rnd, value)
			_, err := Store(path, value, false, Checksum(first), Checksum(previous))
			must(t, err)
			after, _ := os.Stat(path)
			if written += after.Size(); os.SameFile(before, after) {
				written -= before.Size()
				continue
			}
			compactions++
			for _, want := range [][]byte{first, previous, value} {
				checkVersion(t, path, want)
			}
		}
		if got := written / changes; got > minPatchCostBytes*3/2 {
			t.Errorf("a change to %d bytes writes %d on average, want about %d", size, got, minPatchCostBytes)
		}
	}
}

// A crash leaves a part of a frame, zeros in place of its end, or a part of a compaction's temporary file.
func TestFileSurvivesTornWrites(t *testing.T) {
	rnd, path := rand.New(rand.NewPCG(3, 3)), filepath.Join(t.TempDir(), "f")
	committed := randomBytes(rnd, 1000)
	lost, next := edited(rnd, committed), edited(rnd, committed)
	intact := appendFrame(nil, Checksum(committed), Diff(nil, committed))
	frame := appendFrame(nil, Checksum(lost), Diff(committed, lost))
	for n := range frame {
		for _, zeros := range []int{0, len(frame) - n} {
			must(t, os.WriteFile(path, slices.Concat(intact, frame[:n], make([]byte, zeros)), 0o600))
			must(t, os.WriteFile(path+".new", intact[:n], 0o600))
			checkVersion(t, path, committed)
			_, err := Store(path, next, false, Checksum(committed))
			must(t, err)
			checkVersion(t, path, committed)
			checkVersion(t, path, next)
		}
	}
}

func TestFileRevealsDamage(t *testing.T) {
	first, second := bytes.Repeat([]byte("ab"), 40), bytes.Repeat([]byte("ab"), 41)
	content := appendFrame(appendFrame(nil, 1, Diff(nil, first)), 2, Diff(first, second))
	for i := range content {
		damaged := slices.Clone(content)
		damaged[i] ^= 1
		if got, err := decodeFile("f", damaged).version(2); !errors.Is(err, ErrNoVersion) {
			t.Errorf("byte %d is damaged: got %q and %v, want ErrNoVersion", i, got, err)
		}
	}
}
