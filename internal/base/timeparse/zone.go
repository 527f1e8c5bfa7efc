package timeparse

import (
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	_ "time/tzdata" // Embed the zone database, because a machine may have no zone files.
)

// zoneOffsetHours maps zone abbreviations to hours east of UTC. It has those of RFC 5322, section 4.3, and others with
// one common meaning. IST, for example, is left out because it has three.
var zoneOffsetHours = map[string]float64{
	"Z": 0, "UT": 0, "UTC": 0, "GMT": 0, "EST": -5, "EDT": -4, "CST": -6, "CDT": -5, "MST": -7, "MDT": -6, "PST": -8, "PDT": -7,
	"AKST": -9, "AKDT": -8, "HST": -10, "NST": -3.5, "NDT": -2.5, "BRT": -3,
	"WET": 0, "WEST": 1, "BST": 1, "CET": 1, "CEST": 2, "EET": 2, "EEST": 3, "MSK": 3, "WAT": 1, "CAT": 2, "SAST": 2, "EAT": 3,
	"PKT": 5, "WIB": 7, "HKT": 8, "SGT": 8, "JST": 9, "KST": 9,
	"AWST": 8, "ACST": 9.5, "ACDT": 10.5, "AEST": 10, "AEDT": 11, "NZST": 12, "NZDT": 13,
}

// zoneNameSyntax matches an abbreviation or an IANA zone name at the start of a text.
var zoneNameSyntax = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z]+(/[A-Z][\w+-]*){0,2}`) })

// namedZoneCache maps names to the IANA zones that have been loaded. It needs no eviction, because only about 600 exist.
var namedZoneCache sync.Map

const minutesPerDay = 24 * 60

// fixedZoneCache holds the fixed-offset zones that have been used, indexed by minutes east of UTC plus minutesPerDay.
var fixedZoneCache [2 * minutesPerDay]atomic.Pointer[time.Location]

func fixedZone(minutesEast int) *time.Location {
	zone := &fixedZoneCache[minutesPerDay+minutesEast]
	if zone.Load() == nil {
		zone.Store(time.FixedZone("", 60*minutesEast))
	}
	return zone.Load()
}

// LookupZone returns the zone for an abbreviation, or for a name such as Europe/Berlin. It returns nil if there is
// none.
func LookupZone(name string) *time.Location {
	if hours, ok := zoneOffsetHours[strings.ToUpper(name)]; ok {
		return fixedZone(int(hours * 60))
	}
	if zone, ok := namedZoneCache.Load(name); ok {
		return zone.(*time.Location)
	}
	if !strings.Contains(name, "/") || zoneNameSyntax().FindString(name) != name {
		return nil
	}
	name = strings.Clone(name) // The zone retains the name, which must not alias the input.
	zone, err := time.LoadLocation(name)
	if err != nil {
		return nil
	}
	namedZoneCache.Store(name, zone)
	return zone
}

// LookupRegion is like LookupZone, but for a zone that the user has configured for all timestamps, summer and winter
// alike. It therefore takes WET, CET and EET to mean the IANA zones, which observe daylight saving time, and not their
// fixed winter offsets.
func LookupRegion(name string) *time.Location {
	switch name := strings.ToUpper(name); name {
	case "WET", "CET", "EET":
		zone, _ := time.LoadLocation(name) // Cannot fail, because the database is embedded in the binary.
		return zone
	}
	return LookupZone(name)
}

// scanZone consumes a zone name, a numeric offset, or both as in GMT+2, from s.rest, the unparsed input.
//
// restFormat is the part of the strptime format that follows the zone directive. If it begins with another directive
// or a sign, the "+2" in GMT+2 may be meant for that part of the format, so scanZone consumes only the name.
func (s *timeScanner) scanZone(restFormat string) {
	nameLen := 0
	for nameLen < len(s.rest) && s.rest[nameLen]|0x20-'a' < 26 { // an ASCII letter of either case
		nameLen++
	}
	name := s.rest[:nameLen]
	if strings.HasPrefix(s.rest[nameLen:], "/") {
		name = zoneNameSyntax().FindString(s.rest)
	}
	s.rest = s.rest[len(name):]
	isNegative := strings.HasPrefix(s.rest, "-")
	allowsOffset := name == "" || (name == "GMT" || name == "UTC") && strings.IndexAny(restFormat, "%+-") != 0
	if !allowsOffset || !s.skipOneOf("+-") {
		s.zoneName = name
		s.failed = name == ""
		return
	}
	minutes := 60 * s.scanNumber(2, 0, 23) // up to two digits, from 0 to 23
	if len(s.rest) > 1 && isDigit(s.rest[1]) && (s.skipOneOf(":") || isDigit(s.rest[0])) {
		minutes += s.scanNumber(2, 0, 59)
	}
	if isNegative {
		minutes = -minutes
	}
	if !s.failed {
		s.offsetZone = fixedZone(minutes)
	}
}
