package api

import (
	"bytes"
	"encoding/json"
	"io"
	"reflect"
	"testing"

	"weir/internal/tier"
)

func TestStreamedBackupMatchesJSONEncoding(t *testing.T) {
	tier.Slow(t)
	for _, size := range []int{1, 2, 3, backupBufferBytes, maxBufferedBackupBytes * 3 / 4} {
		b := Backup{Cluster: "c", TakenMS: 7, State: bytes.Repeat([]byte{0xfe}, size)}.Sealed()
		var text bytes.Buffer
		err := b.Stream(&text, func(w io.Writer) error {
			_, err := w.Write(b.State)
			return err
		})
		if want, _ := json.Marshal(b); err != nil || !bytes.Equal(text.Bytes(), append(want, '\n')) {
			t.Errorf("a state of %d bytes is written as %.200s (%v)", size, &text, err)
		}
		if got, err := ReadBackup(&text, "f"); err != nil || !reflect.DeepEqual(got, b) {
			t.Errorf("a state of %d bytes is read as another of %d (%v)", size, len(got.State), err)
		}
	}
}

func FuzzReadBackup(f *testing.F) {
	want := Backup{Cluster: "c", TakenMS: 7, State: []byte("the state")}.Sealed()
	text, _ := json.Marshal(want)
	for i := range text {
		flipped := bytes.Clone(text)
		flipped[i] ^= 1
		f.Add(flipped)
		f.Add(text[:i+1])
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if got, err := ReadBackup(bytes.NewReader(text), "f"); err == nil && !reflect.DeepEqual(got, want) {
			t.Errorf("%q passes as %+v", text, got)
		}
	})
}
