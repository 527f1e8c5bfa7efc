package read

import "testing"

func TestPositionRoundTrip(t *testing.T) {
	for _, p := range []Position{{}, {ruleHash: 1, partitionOffset: 1 << 60, offset: 1 << 50, trailingSum: trailingChecksum{3, 4}, ageCutoff: 1 << 60, inode: 1 << 63, name: "a/b"}} {
		got, err := Decode(p.Append(nil))
		if err != nil || got != p {
			t.Errorf("%v came back as %v, %v", p, got, err)
		}
	}
}

func FuzzParseMark(f *testing.F) {
	f.Add([]byte((&Position{name: "x"}).Append(nil)))
	f.Add([]byte{positionVersion, 12: 0, 13: 0x80})
	f.Fuzz(func(t *testing.T, m []byte) {
		p, err := Decode(m)
		if err == nil && (p.offset < 0 || p.partitionOffset < 0 || p.ageCutoff < 0) {
			t.Errorf("%x is read as %v", m, p)
		}
	})
}
