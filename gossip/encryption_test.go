package gossip

import (
	"bytes"
	"encoding/binary"
	"errors"
	"reflect"
	"testing"
)

func testCipher(t testing.TB, secret byte) packetCipher {
	t.Helper()
	s, err := newPacketCipher(bytes.Repeat([]byte{secret}, secretBytes))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func compoundMessage(parts ...[]byte) []byte {
	b := []byte{msgTypeCompound, byte(len(parts))}
	for _, p := range parts {
		b = binary.BigEndian.AppendUint16(b, uint16(len(p)))
	}
	return append(b, bytes.Join(parts, nil)...)
}

func TestDecryptRejectsInvalidPackets(t *testing.T) {
	ours, theirs := testCipher(t, 1), testCipher(t, 2)
	ping, bomb := []byte{0, 1, 2, 3}, []byte{msgTypeCompress, 1, 2, 3}
	crc := []byte{msgTypeCRC, 0, 0, 0, 0}
	tampered := ours.encrypt(ping)
	tampered[len(tampered)-1] ^= 1
	version := ours.encrypt(ping)
	version[0] = 3
	for _, tt := range []struct {
		name   string
		packet []byte
		err    error
	}{
		{"ours", ours.encrypt(ping), nil},
		{"empty message", ours.encrypt(nil), nil},
		{"compound", ours.encrypt(compoundMessage(ping, ping, nil)), nil},
		{"cut compound", ours.encrypt([]byte{msgTypeCompound, 255, 0xff, 0xff}), nil},
		{"no bytes", nil, errDecrypt},
		{"one byte", []byte{cipherVersion}, errDecrypt},
		{"plain", append([]byte{cipherVersion}, make([]byte, 100)...), errDecrypt},
		{"another secret", theirs.encrypt(ping), errDecrypt},
		{"changed", tampered, errDecrypt},
		{"another version", version, errDecrypt},
		{"compressed", ours.encrypt(bomb), errCompressed},
		{"compressed in a checksum", ours.encrypt(append(crc, bomb...)), errCompressed},
		{"compressed in a compound", ours.encrypt(compoundMessage(ping, bomb)), errCompressed},
		{"compressed in a compound in a compound", ours.encrypt(compoundMessage(compoundMessage(bomb))), errCompressed},
	} {
		if _, err := ours.decrypt(tt.packet); !errors.Is(err, tt.err) {
			t.Errorf("%s: %v, want %v", tt.name, err, tt.err)
		}
	}
	sealed := ours.encrypt(ping)
	if len(sealed) != len(ping)+cipherOverheadBytes {
		t.Errorf("sealing adds %d bytes, want %d", len(sealed)-len(ping), cipherOverheadBytes)
	}
	if sealed[0]&0xc0 != 0 {
		t.Errorf("first byte %#x could be taken for QUIC", sealed[0])
	}
	if got, _ := ours.decrypt(sealed); !bytes.Equal(got, ping) {
		t.Errorf("opened %v, want %v", got, ping)
	}
}

func FuzzExpands(f *testing.F) {
	f.Add([]byte{msgTypeCompound, 2, 0, 1, 0, 1, 0, msgTypeCompress})
	f.Add([]byte{msgTypeCRC, 0, 0, 0, 0, msgTypeCompress})
	f.Fuzz(func(t *testing.T, b []byte) {
		if !mayBeCompressed(b) && len(b) > 0 && b[0] == msgTypeCompress {
			t.Errorf("%v is compressed", b)
		}
	})
}

// Metadata of version 1 has no tags.
func TestMetaVersion1(t *testing.T) {
	old := []byte{1, flagVoter, 0, 0, 0, 0, 0, 0, 0, 9, 3, 3, '0', '.', '1', 1, 3, 'p', '/', 'b'}
	m, err := decodeMeta(old)
	want := memberMeta{Member: Member{Boot: 3, LogID: 9, Voter: true, Version: "0.1", Roles: []string{"p/b"}}}
	if err != nil || !reflect.DeepEqual(m, want) {
		t.Errorf("decoded %+v, %v, want %+v", m, err, want)
	}
}

func FuzzDecodeMeta(f *testing.F) {
	for _, m := range []memberMeta{{}, {leaving: true, Member: Member{
		Boot: 3, LogID: 9, Voter: true, Disk: true,
		NewestCapability: 31, Version: "1.0", Zone: "z", Host: "h", Roles: []string{"a", "p/b"}, Tags: []string{"gpu"},
	}}} {
		b, err := m.encode()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := decodeMeta(b)
		if err != nil {
			return
		}
		again, err := m.encode()
		if err != nil {
			t.Fatalf("%+v does not encode: %v", m, err)
		}
		if m2, err := decodeMeta(again); err != nil || !reflect.DeepEqual(m2, m) {
			t.Errorf("%+v became %+v, %v", m, m2, err)
		}
	})
}
