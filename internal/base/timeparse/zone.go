package timeparse

import (
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	_ "time/tzdata" // A machine may have no zone files.
)

// hoursEast has the abbreviations of RFC 5322, section 4.3, and others that have one common meaning. IST, for example, has three.
var hoursEast = map[string]float64{
	"Z": 0, "UT": 0, "UTC": 0, "GMT": 0, "EST": -5, "EDT": -4, "CST": -6, "CDT": -5, "MST": -7, "MDT": -6, "PST": -8, "PDT": -7,
	"AKST": -9, "AKDT": -8, "HST": -10, "NST": -3.5, "NDT": -2.5, "BRT": -3,
	"WET": 0, "WEST": 1, "BST": 1, "CET": 1, "CEST": 2, "EET": 2, "EEST": 3, "MSK": 3, "WAT": 1, "CAT": 2, "SAST": 2, "EAT": 3,
	"PKT": 5, "WIB": 7, "HKT": 8, "SGT": 8, "JST": 9, "KST": 9,
	"AWST": 8, "ACST": 9.5, "ACDT": 10.5, "AEST": 10, "AEDT": 11, "NZST": 12, "NZDT": 13,
}

// zoneName matches an abbreviation, or a name of the time zone database, at the start of a text.
var zoneName = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z]+(/[A-Z][\w+-]*){0,2}`) })

// loaded has the zones of the database that were used, by name. The database has about 600.
var loaded sync.Map

const dayMinutes = 24 * 60

// fixed has the zones that were used, by their offset.
var fixed [2 * dayMinutes]atomic.Pointer[time.Location]

func fixedZone(minutesEast int) *time.Location {
	zone := &fixed[dayMinutes+minutesEast]
	if zone.Load() == nil {
		zone.Store(time.FixedZone("", 60*minutesEast))
	}
	return zone.Load()
}

// LookupZone returns the zone with an abbreviation, or with a name such as Europe/Berlin. It returns nil if there is none.
func LookupZone(name string) *time.Location {
	if hours, ok := hoursEast[strings.ToUpper(name)]; ok {
		return fixedZone(int(hours * 60))
	}
	if zone, ok := loaded.Load(name); ok {
		return zone.(*time.Location)
	}
	if !strings.Contains(name, "/") || zoneName().FindString(name) != name {
		return nil
	}
	name = strings.Clone(name) // The zone keeps it.
	zone, err := time.LoadLocation(name)
	if err != nil {
		return nil
	}
	loaded.Store(name, zone)
	return zone
}

// LookupRegion is Zone for a setting that holds all year. There CET is the database's zone, which has summer time, and not its winter offset.
func LookupRegion(name string) *time.Location {
	switch name := strings.ToUpper(name); name {
	case "WET", "CET", "EET":
		zone, _ := time.LoadLocation(name) // The database is embedded.
		return zone
	}
	return LookupZone(name)
}

// zone reads a name, an offset, or both as in GMT+2. next is the format that follows, which may want the offset itself.
func (s *scanner) zone(next string) {
	letters := 0
	for letters < len(s.rest) && s.rest[letters]|0x20-'a' < 26 {
		letters++
	}
	name := s.rest[:letters]
	if strings.HasPrefix(s.rest[letters:], "/") {
		name = zoneName().FindString(s.rest)
	}
	s.rest = s.rest[len(name):]
	west := strings.HasPrefix(s.rest, "-")
	takesOffset := name == "" || (name == "GMT" || name == "UTC") && strings.IndexAny(next, "%+-") != 0
	if !takesOffset || !s.skip("+-") {
		s.name = name
		s.bad = name == ""
		return
	}
	minutes := 60 * s.number(2, 0, 23)
	if len(s.rest) > 1 && isDigit(s.rest[1]) && (s.skip(":") || isDigit(s.rest[0])) {
		minutes += s.number(2, 0, 59)
	}
	if west {
		minutes = -minutes
	}
	if !s.bad {
		s.offset = fixedZone(minutes)
	}
}
