package mux

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func exampleHello() helloMsg {
	return helloMsg{
		minVersion: 1, maxVersion: 3,
		clusterID: [clusterIDBytes]byte{0xc1, 2, 3, 4, 5, 6, 7, 8},
		logID:     0x1111, boot: 2, epoch: 17, connIndex: 3, dialSeq: 9,
		nodeID: "n1",
	}
}

// These bytes are the wire format. Changing them requires a new protocol version.
func TestHelloBytes(t *testing.T) {
	const want = "0034" + "0001" + "0003" + "c102030405060708" + "0000000000001111" + "0000000000000002" +
		"0000000000000011" + "00000003" + "0000000000000009" + "0002" + "6e31"
	b := exampleHello().appendTo(nil)
	if got := fmt.Sprintf("%x", b); got != want {
		t.Errorf("HELLO is %s, want %s", got, want)
	}
	got, err := readHello(bytes.NewReader(b))
	if err != nil || got != exampleHello() {
		t.Errorf("read %+v, %v", got, err)
	}
	later := append(exampleHello().appendTo(nil), "of a later version"...)
	later[1] += byte(len("of a later version"))
	if got, err := readHello(bytes.NewReader(later)); err != nil || got != exampleHello() {
		t.Errorf("with more behind it: %+v, %v", got, err)
	}
}

func TestMalformedHelloIsRejected(t *testing.T) {
	change := func(f func(h *helloMsg)) []byte {
		h := exampleHello()
		f(&h)
		return h.appendTo(nil)
	}
	for _, test := range []struct {
		name  string
		bytes []byte
		want  error
	}{
		{"nothing", nil, io.EOF},
		{"half a length", []byte{0}, io.ErrUnexpectedEOF},
		{"too long", []byte{0xff, 0xff}, ErrProtocol},
		{"one byte too long", []byte{0x10, 0x01}, ErrProtocol},
		{"shorter than it says", exampleHello().appendTo(nil)[:20], io.ErrUnexpectedEOF},
		{"too short", []byte{0, 1, 0}, ErrProtocol},
		{"no id", change(func(h *helloMsg) { h.nodeID = "" }), ErrProtocol},
		{"a long id", change(func(h *helloMsg) { h.nodeID = "n" + exampleID64 }), ErrProtocol},
		{"boot 0", change(func(h *helloMsg) { h.boot = 0 }), ErrProtocol},
		{"a high index", change(func(h *helloMsg) { h.connIndex = maxDataConns }), ErrProtocol},
	} {
		if _, err := readHello(bytes.NewReader(test.bytes)); !errors.Is(err, test.want) {
			t.Errorf("%s: %v, want %v", test.name, err, test.want)
		}
	}
}

const exampleID64 = "0123456789012345678901234567890123456789012345678901234567890123"

func TestValidateHello(t *testing.T) {
	ours := exampleHello()
	for _, test := range []struct {
		name string
		set  func(h *helloMsg)
		want error
	}{
		{"same", func(*helloMsg) {}, nil},
		{"later version that still speaks ours", func(h *helloMsg) { h.minVersion, h.maxVersion = 3, 9 }, nil},
		{"version 0", func(h *helloMsg) { h.minVersion, h.maxVersion = 0, 0 }, ErrVersion},
		{"version 65535", func(h *helloMsg) { h.minVersion, h.maxVersion = 65535, 65535 }, ErrVersion},
		{"other cluster", func(h *helloMsg) { h.clusterID[0]++ }, ErrOtherCluster},
		{"other log", func(h *helloMsg) { h.logID++ }, ErrOtherLog},
		{"no log", func(h *helloMsg) { h.logID = 0 }, nil},
		{"other id than certified", func(h *helloMsg) { h.nodeID = "n3" }, ErrNotPeer},
		{"other index", func(h *helloMsg) { h.connIndex++ }, ErrProtocol},
	} {
		theirs := ours
		theirs.nodeID = "n2"
		test.set(&theirs)
		if err := validateHello(ours, theirs, "n2"); !errors.Is(err, test.want) || test.want == nil && err != nil {
			t.Errorf("%s: %v, want %v", test.name, err, test.want)
		}
	}
	if err := validateHello(ours, ours, "n1"); !errors.Is(err, ErrSameID) {
		t.Errorf("our own id: %v", err)
	}
}

func FuzzHello(f *testing.F) {
	f.Add(exampleHello().appendTo(nil))
	f.Add([]byte{0xff, 0xff, 1, 2, 3})
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := readHello(bytes.NewReader(b))
		if err != nil {
			return
		}
		again, err := readHello(bytes.NewReader(h.appendTo(nil)))
		if err != nil {
			t.Fatalf("%+v does not survive: %v", h, err)
		}
		if d := cmp.Diff(h, again, cmp.AllowUnexported(helloMsg{})); d != "" {
			t.Error(d)
		}
	})
}

// The keys depend only on the secret and the node ID. Other nodes and other releases must derive the same ones.
func TestDerivedKeysAreStable(t *testing.T) {
	k1, err := deriveKeys(testSecret("s"), "n1")
	if err != nil {
		t.Fatal(err)
	}
	k2, err := deriveKeys(testSecret("s"), "n2")
	if err != nil {
		t.Fatal(err)
	}
	other, err := deriveKeys(testSecret("o"), "n1")
	if err != nil {
		t.Fatal(err)
	}
	if k1.clusterID != k2.clusterID || !k1.caKey.Equal(k2.caKey) {
		t.Error("two nodes of one cluster derive other keys")
	}
	if k1.resetKey == k2.resetKey || k1.resetKey == other.resetKey || k1.clusterID == other.clusterID || k1.caKey.Equal(other.caKey) {
		t.Error("a key does not follow from all it should")
	}
	if got, want := fmt.Sprintf("%x %x %x", k1.clusterID, k1.caKey.Seed()[:4], k1.resetKey[:4]), goldenKeys; got != want {
		t.Errorf("the keys have changed: %s, want %s", got, want)
	}
	if strings.Contains(fmt.Sprintf("%x", k1.caKey), strings.Repeat("73", 8)) {
		t.Error("a key shows the secret")
	}
}

// goldenKeys holds the cluster ID, and the first bytes of the CA key and of the reset key, for secret("s") and node
// n1.
const goldenKeys = "6d1567012ccfe48b 123110ef adb95168"
