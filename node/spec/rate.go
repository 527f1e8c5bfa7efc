package spec

// How much a role takes in a time. Pure.

import (
	"strconv"
	"strings"
)

// rateSeconds is how long the time of a rate is.
var rateSeconds = map[string]float64{"s": 1, "m": 60, "h": 3600}

// rate reads a rate, as 200/s, 10/m or 1000/h, and returns it a second.
func (d *decoder) rate(n yamlNode) (float64, error) {
	s, ok := scalar(n)
	if !ok {
		return 0, d.fail(n, "rate must be a number in a time, as 200/s, 10/m or 1000/h, not %s", shape(n))
	}
	number, time, _ := strings.Cut(s, "/")
	count, err := strconv.ParseUint(strings.TrimSpace(number), 10, 32)
	seconds := rateSeconds[strings.TrimSpace(time)]
	if err != nil || count == 0 || seconds == 0 {
		return 0, d.fail(n, "rate is %q: write it as 200/s, 10/m or 1000/h, with a whole number from 1 on", s)
	}
	return float64(count) / seconds, nil
}
