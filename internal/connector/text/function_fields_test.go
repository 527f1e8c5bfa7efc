package text

import "testing"

func TestExceedsDouble(t *testing.T) {
	for number, want := range map[string]bool{
		"0.000000000000000000": false, "-1.250000000000000000": false, "0.000000000000000001": false, "100000000000000000000": false,
		"0.300000000000000040": false, "9007199254740992": false, "9007199254740992.00": false,
		"9007199254740993": true, "-1.234567890123456789": true, "0.100000000000000001": true,
	} {
		if got := exceedsDouble([]byte(number)); got != want {
			t.Errorf("exceedsDouble(%s) = %v, want %v", number, got, want)
		}
	}
}
