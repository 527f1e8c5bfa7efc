package positionfile

import (
	"bytes"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"weir/consensus/state"
	"weir/internal/base/delta"
	"weir/internal/formatversion"
)

func TestOnlyLargeHistoriesAreDetached(t *testing.T) {
	path := filepath.Join(t.TempDir(), "p.json")
	for _, size := range []int{10, delta.MinValueBytes, delta.MinValueBytes + 1, 10, delta.MinValueBytes} {
		want := []state.Claim{{Partition: "a"}, {Partition: "b", ReadHistory: bytes.Repeat([]byte{7}, size)}}
		if err := (Positions{Claims: want}).Write(path); err != nil {
			t.Fatal(err)
		}
		got, err := Read(path)
		if err != nil || !reflect.DeepEqual(got.Claims, want) || (got.Version == formatversion.PositionsInline) != (size == 10) {
			t.Fatalf("a history of %d bytes: got version %d, %d claims and %v", size, got.Version, len(got.Claims), err)
		}
	}
	if err := os.Remove(path + historiesSuffix); err != nil {
		t.Fatal(err)
	}
	if _, err := Read(path); err == nil {
		t.Error("positions were read without their histories")
	}
}
