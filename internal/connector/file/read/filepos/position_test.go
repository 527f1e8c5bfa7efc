package filepos

import "testing"

func TestPositionRoundTrip(t *testing.T) {
	for _, p := range []Position{{}, {RuleHash: 1, PartitionOffset: 1 << 60, Offset: 1 << 50, TrailingSum: TrailingChecksum{3, 4}, AgeCutoff: 1 << 60, Inode: 1 << 63, Name: "a/b"}} {
		got, err := Decode(p.Append(nil))
		if err != nil || got != p {
			t.Errorf("%v came back as %v, %v", p, got, err)
		}
	}
}

func FuzzParseMark(f *testing.F) {
	f.Add([]byte((&Position{Name: "x"}).Append(nil)))
	f.Add([]byte{positionVersion, 12: 0, 13: 0x80})
	f.Fuzz(func(t *testing.T, m []byte) {
		p, err := Decode(m)
		if err == nil && (p.Offset < 0 || p.PartitionOffset < 0 || p.AgeCutoff < 0) {
			t.Errorf("%x is read as %v", m, p)
		}
	})
}
