package parse

import "encoding/binary"

// timeBytes is the length of the time of an access log, between its brackets.
const timeBytes = len("10/Oct/2000:13:55:36 -0700")

// appendTime appends the time as a string in RFC 3339, which sorts, and which databases read. It checks the form of the
// time, not the calendar.
func appendTime(dst []byte, t *[timeBytes]byte) ([]byte, bool) {
	const months = "JanFebMarAprMayJunJulAugSepOctNovDec"
	// Of the twelve names, no two have the same sum of their last two letters modulo 32.
	const monthBySum = "\x00\x07\x04\x06\x00\x0b\x00\x02\x0c\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x03\x00\x09\x00\x0a\x00\x00\x05\x00\x08\x00\x00\x00"
	month := monthBySum[(t[4]+t[5])%32]
	if month == 0 || string(t[3:6]) != months[3*month-3:][:3] ||
		t[2] != '/' || t[6] != '/' || t[11] != ':' || t[14] != ':' || t[17] != ':' || t[20] != ' ' || t[21] != '+' && t[21] != '-' {
		return nil, false
	}
	two := func(i int) uint64 { return uint64(binary.LittleEndian.Uint16(t[i:])) }
	four := func(i int) uint64 { return uint64(binary.LittleEndian.Uint32(t[i:])) }
	if !allDigits(two(0)|two(12)<<16|two(15)<<32|two(18)<<48) || !allDigits(four(7)|four(22)<<32) {
		return nil, false
	}
	dst = append(dst, '"', t[7], t[8], t[9], t[10], '-', '0'+month/10, '0'+month%10, '-', t[0], t[1], 'T')
	dst = append(dst, t[12:20]...)
	if string(t[22:]) == "0000" {
		return append(dst, `Z"`...), true
	}
	return append(dst, t[21], t[22], t[23], ':', t[24], t[25], '"'), true
}

// allDigits reports whether the eight bytes of w are decimal digits.
func allDigits(w uint64) bool {
	w ^= ones * '0'
	return (w|(w+ones*(0x80-10)))&highs == 0
}
