package wire

import (
	"bytes"
	"errors"
	"reflect"
	"testing"
)

func readShare(frames []byte) (s Share, err error) {
	var r ShareReader
	for len(frames) > 0 && err == nil {
		var n int
		if _, n, err = Header(frames, 0); err == nil {
			s, err = r.Read(frames[HeaderBytes:][:n])
		}
		frames = frames[HeaderBytes+n:]
	}
	return s, err
}

func TestShareRoundTrip(t *testing.T) {
	for _, size := range []int{1, maxShareChunkBytes, maxShareChunkBytes + 1, ShareBytesMax} {
		want := Share{Kind: ShareLoan, ID: 1 << 63, Count: 1 << 63, Width: 1 << 63, Mean: 5, Least: 4, Data: bytes.Repeat([]byte("x"), size)}
		if got, err := readShare(want.Append(nil)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%d bytes came back as %d, or with other fields: %v", size, len(got.Data), err)
		}
	}
	if _, err := readShare(Share{Data: make([]byte, ShareBytesMax+1)}.Append(nil)); !errors.Is(err, ErrLarge) {
		t.Errorf("too much data: %v", err)
	}
}

func FuzzShare(f *testing.F) {
	f.Add(Share{Kind: ShareResult, ID: 7, Data: []byte("x")}.Append(nil)[HeaderBytes:])
	f.Fuzz(func(t *testing.T, body []byte) {
		s, _ := new(ShareReader).Read(body)
		if again, err := readShare(s.Append(nil)); err != nil || !reflect.DeepEqual(again, s) {
			t.Errorf("%+v came back as %+v: %v", s, again, err)
		}
	})
}
