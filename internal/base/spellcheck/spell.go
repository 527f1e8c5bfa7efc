// Package spellcheck finds the word that a misspelt one was meant to be.
package spellcheck

import (
	"slices"
	"strings"
)

// Nearest returns the candidate that is most like word, or "". Half of a short word may differ, and three characters
// of a longer one. Of two equally near candidates it returns the one that shares the longer beginning.
func Nearest(word string, candidates []string) string {
	best, bestDist := "", 1+min((len(word)+1)/2, 3)
	for _, c := range slices.Sorted(slices.Values(candidates)) {
		if len(word) > len(c)+bestDist {
			continue // a stranger may send a long word
		}
		d := distance(word, c)
		if d < bestDist || d == bestDist && best != "" && shared(word, c) > shared(word, best) {
			best, bestDist = c, d
		}
	}
	return best
}

// Corrections returns the candidates of which word is a typing error or an abbreviation, sorted. It is stricter than Nearest,
// for vocabularies in which a user may guess a different word: "name" is no misspelling of "rate". Case is ignored.
func Corrections(word string, candidates []string) []string {
	const abbreviationMin = 3 // bytes
	word = strings.ToLower(word)
	if slices.Contains(candidates, word) {
		return []string{word}
	}
	return slices.DeleteFunc(slices.Sorted(slices.Values(candidates)), func(c string) bool {
		return !isTypo(word, c) && (len(word) < abbreviationMin || !strings.HasPrefix(c, word))
	})
}

// isTypo reports whether word is the candidate with two neighbouring letters swapped, or with one edit. A long word may have two
// edits. A short one must keep its first letter, or it is probably another word.
func isTypo(word, candidate string) bool {
	const shortMax, longMin = 5, 8 // bytes
	if len(word) < 3 || len(word) > len(candidate)+2 {
		return false
	}
	i := shared(word, candidate)
	if i+1 < len(word) && word[:i]+word[i+1:i+2]+word[i:i+1]+word[i+2:] == candidate {
		return true
	}
	edits := distance(word, candidate)
	return edits == 1 && (i > 0 || len(word) > shortMax) || edits == 2 && len(word) >= longMin
}

// shared is how many bytes two words begin with alike.
func shared(a, b string) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

// distance is how many characters to put in, take out or change to make b from a (Levenshtein).
func distance(a, b string) int {
	row := make([]int, len(b)+1) // to a[:i] from each b[:j]
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			change := diagonal
			if a[i] != b[j] {
				change++
			}
			diagonal = row[j+1]
			row[j+1] = min(change, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}
