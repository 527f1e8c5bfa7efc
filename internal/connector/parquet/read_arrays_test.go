package parquet

import (
	"testing"
	"time"

	"weir/internal/connector/parquet/coltype"
)

func TestDurationsDoNotBecomeAnArrayOfIntegers(t *testing.T) {
	for tick, wantBytes := range map[time.Duration]int{0: 16, time.Millisecond: 0} {
		list := &coltype.Field{Kind: coltype.KindList}
		list.AddField("", &coltype.Field{Kind: coltype.KindBigint, Arrow: coltype.ArrowTraits{DurationTick: tick}})
		if _, data := parseArray(list, []byte("[1,2]")); len(data) != wantBytes {
			t.Errorf("with a tick of %v, the array has %d bytes, want %d", tick, len(data), wantBytes)
		}
	}
}
