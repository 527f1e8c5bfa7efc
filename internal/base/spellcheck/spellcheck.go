// Package spellcheck finds the word that a misspelled one was probably meant to be, for "did you mean" hints.
package spellcheck

import (
	"slices"
	"strings"
)

// Nearest returns the candidate with the smallest edit distance to word, or "" if none is close enough. The distance
// may be at most half the length of word, and at most three. Ties go to the candidate with the longer common prefix.
func Nearest(word string, candidates []string) string {
	best, bestDist := "", 1+min((len(word)+1)/2, 3)
	for _, c := range slices.Sorted(slices.Values(candidates)) {
		if len(word) > len(c)+bestDist {
			continue // Skip the quadratic comparison, because untrusted input may be very long.
		}
		d := editDistance(word, c)
		if d < bestDist || d == bestDist && best != "" && commonPrefixLen(word, c) > commonPrefixLen(word, best) {
			best, bestDist = c, d
		}
	}
	return best
}

// Corrections returns the candidates of which word is a typo or an abbreviation, sorted. It ignores the case of word.
// It is stricter than Nearest. Use it where the user may have meant a different word instead of misspelling a candidate:
// Nearest would suggest "rate" for "name", but Corrections does not.
func Corrections(word string, candidates []string) []string {
	const minAbbreviation = 3 // bytes
	word = strings.ToLower(word)
	if slices.Contains(candidates, word) {
		return []string{word}
	}
	return slices.DeleteFunc(slices.Sorted(slices.Values(candidates)), func(c string) bool {
		return !isTypo(word, c) && (len(word) < minAbbreviation || !strings.HasPrefix(c, word))
	})
}

// isTypo reports whether word differs from candidate by a swap of two adjacent letters, or by one edit. A long word may
// have two edits. A short word whose first letter is edited does not count, because it is probably a different word.
func isTypo(word, candidate string) bool {
	const maxShortWord, minLongWord = 5, 8 // bytes
	if len(word) < 3 || len(word) > len(candidate)+2 {
		return false
	}
	i := commonPrefixLen(word, candidate)
	if i+1 < len(word) && word[:i]+word[i+1:i+2]+word[i:i+1]+word[i+2:] == candidate {
		return true
	}
	edits := editDistance(word, candidate)
	return edits == 1 && (i > 0 || len(word) > maxShortWord) || edits == 2 && len(word) >= minLongWord
}

// commonPrefixLen returns the length in bytes of the common prefix of a and b.
func commonPrefixLen(a, b string) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

// editDistance returns the Levenshtein distance: how many bytes must be inserted, deleted or replaced to turn a into b.
func editDistance(a, b string) int {
	row := make([]int, len(b)+1) // row[j] is the distance between a[:i] and b[:j].
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			substitution := diagonal
			if a[i] != b[j] {
				substitution++
			}
			diagonal = row[j+1]
			row[j+1] = min(substitution, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}
