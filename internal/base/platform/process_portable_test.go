//go:build !linux || portable

package platform

import (
	"testing"
	"time"
)

func TestParseProcess(t *testing.T) {
	for line, want := range map[string]Process{
		"  42     1 S  3 4194304 00:01:02 2-03:04:05 sh\n": {42, 1, false, false, 3 << 10, 4 << 30, 62 * time.Second, 183845 * time.Second, "sh"},
		"7 42 U+ 0 0 100:00.50 00:09 My Program  \n":       {7, 42, true, false, 0, 0, 6000500 * time.Millisecond, 9 * time.Second, "My Program"},
		"7 42 Ts 0 0 0:00.00 00:09 sh\n":                   {7, 42, false, true, 0, 0, 0, 9 * time.Second, "sh"},
		"7 42 Z+ 0 0 0:00.00 00:09 sh\n":                   {},
		"7 42 R\n":                                         {},
	} {
		if got, ok := parseProcess(line); got != want || ok != (want.PID > 0) {
			t.Errorf("parseProcess(%q) = %+v, %t; want %+v", line, got, ok, want)
		}
	}
}
