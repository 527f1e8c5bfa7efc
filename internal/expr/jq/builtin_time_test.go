package jq

import (
	"fmt"
	"testing"

	"weir/internal/tier"
)

// TestFractionalSecondsRoundTrip checks that the time builtins preserve fractions of a second to the microsecond,
// both in compiled code and in the gojq interpreter.
func TestFractionalSecondsRoundTrip(t *testing.T) {
	tier.Slow(t)
	const format = `strftime("%FT%T.%fZ")`
	var times []string
	for n := range 1000 {
		times = append(times, fmt.Sprintf("2026-03-01T12:00:01.%03d000Z", n), fmt.Sprintf("1950-03-01T12:00:59.%06dZ", n*1001),
			fmt.Sprintf("2200-12-31T23:59:59.%06dZ", n*1001), fmt.Sprintf("1970-01-01T00:00:01.%03d000Z", n))
	}
	for _, filter := range []string{
		`fromdate | ` + format,
		`fromdate | gmtime | ` + format,
		`fromdate | gmtime | mktime | ` + format,
		`strptime("%FT%T.%fZ") | mktime + 3600 - 3600 | ` + format,
		`sub("Z"; "999Z") | fromdate | ` + format,
		`sub("Z"; "999Z") | strptime("%FT%T.%fZ") | mktime | ` + format,
		`select((fromdate | gmtime[5]) == (.[17:-1] | tonumber))`,
	} {
		m := newTestMachine(t, filter)
		for _, engine := range []string{"compiled", "gojq"} {
			if engine == "gojq" {
				m.program.filters[0].compiled = nil
			}
			for _, timestamp := range times {
				want := `"` + timestamp + `"`
				if err := m.Load([]byte(want)); err != nil {
					t.Fatal(err)
				}
				outputs, err := m.Run(t.Context(), 0)
				var got []byte
				for _, v := range outputs {
					got = v.AppendJSON(got)
				}
				if string(got) != want {
					t.Errorf("%s, %s: got %s, %v; want %s", filter, engine, got, err, want)
					break
				}
			}
		}
	}
}
