package stream

import "weir/stream/wire"

// writeBatch writes a BATCH frame as the receiver's release reads it.
func (s *Sender) writeBatch(frame []byte) (err error) {
	if s.self.FirstRelease {
		if frame, err = wire.ForFirstRelease(frame); err != nil {
			return err
		}
	}
	_, err = s.conn.Write(frame)
	return err
}
