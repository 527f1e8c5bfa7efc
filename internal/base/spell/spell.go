// Package spell finds the word that a misspelt one was meant to be.
package spell

import "slices"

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
