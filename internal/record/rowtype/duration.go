package rowtype

import (
	"fmt"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// DurationDetail returns the detail of a docbuffer.Duration whose text is not that of ISO 8601. nanos may exceed a time.Duration.
func DurationDetail(nanos *big.Int) string {
	sign := ""
	if nanos.Sign() < 0 {
		sign = "-"
	}
	days, rest := new(big.Int).QuoRem(new(big.Int).Abs(nanos), big.NewInt(int64(24*time.Hour)), new(big.Int))
	fraction := strings.TrimRight(fmt.Sprintf(".%09d", rest.Int64()%int64(time.Second)), ".0")
	return fmt.Sprintf("%sP%dDT%d%sS", sign, days, rest.Int64()/int64(time.Second), fraction)
}

// intervalPattern matches the JSON of an interval without years and months, as Postgres and DuckDB print it.
var intervalPattern = regexp.MustCompile(`^"(?:([+-]?\d{1,10}) days? ?)?(?:([+-]?)(\d{2,10}):(\d\d):(\d\d)(?:\.(\d{1,9}))?)?"$`)

// IntervalDetail is DurationDetail for the JSON of an SQL interval. It returns "" for one with months, which have no fixed length.
func IntervalDetail(json []byte) string {
	m := intervalPattern.FindSubmatch(json)
	if m == nil {
		return ""
	}
	number := func(digits []byte) int64 {
		n, _ := strconv.ParseInt(string(digits), 10, 64) // A missing part is 0.
		return n
	}
	seconds, nanos := 3600*number(m[3])+60*number(m[4])+number(m[5]), number(fmt.Appendf(nil, "%s000000000", m[6])[:9])
	if string(m[2]) == "-" {
		seconds, nanos = -seconds, -nanos
	}
	total := big.NewInt(24*3600*number(m[1]) + seconds)
	return DurationDetail(total.Add(total.Mul(total, big.NewInt(int64(time.Second))), big.NewInt(nanos)))
}
