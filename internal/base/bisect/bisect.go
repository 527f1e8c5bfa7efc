// Package bisect finds the items that make a batch fail.
package bisect

// Search isolates the bad items in the range [lo, hi) by repeated halving. It calls try for the range. If try returns
// split, Search recurses into each half in order, down to single items. An error ends the search.
//
// One bad item among n costs 2*log2(n) calls of try, and no search costs more than 2n.
func Search(lo, hi int, try func(lo, hi int) (split bool, err error)) error {
	split, err := try(lo, hi)
	if err != nil || !split || hi-lo <= 1 {
		return err
	}
	mid := (lo + hi) / 2
	if err := Search(lo, mid, try); err != nil {
		return err
	}
	return Search(mid, hi, try)
}
