package varint

import (
	"encoding/binary"
	"testing"
)

func TestReader(t *testing.T) {
	whole := AppendBytes(binary.AppendUvarint(nil, 300), "weir")
	r := Reader{Rest: whole}
	if n, text := r.Uvarint(), r.Bytes(); n != 300 || string(text) != "weir" || r.Short || len(r.Rest) > 0 {
		t.Errorf("read %d and %q, which leaves %+v", n, text, r)
	}
	for end := range whole {
		r := Reader{Rest: whole[:end]}
		r.Uvarint()
		if text := r.Bytes(); len(text) > 0 || !r.Short || len(r.Rest) > 0 {
			t.Errorf("of %d bytes: read %q, which leaves %+v", end, text, r)
		}
	}
}
