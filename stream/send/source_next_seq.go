package send

// NextSeq returns the sequence number that the source gives to the next record or gap of its reader.
func (s *Source) NextSeq() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.window.Next
}
