// Package link is the protocol of a link, which carries the records of one edge of a pipeline from a sender to a
// receiver. It has only state, with no lock, clock or I/O. Package wire encodes the frames, and send.Sender and
// receive.Receiver run the loops that read and write them.
//
// # The path of a record
//
// After the handshake, the sender numbers its records from 0. The receiver reports three stages in ACK frames:
//
//	sender                          receiver
//	SendState.Add       ─ BATCH →   ReceiveState.Receive   the record waits in a queue
//	SendState.ApplyAck  ←  ACK  ─   ReceiveState.Take      taken: a handler has it, and the sender gets new credit
//	Window.MarkHandled  ←  ACK  ─   AckQueue.Handled       handled: the handler has returned
//	Window.Remove       ←  ACK  ─   AckQueue.Acked         acked: it is stored, or all its outputs are acked
//
// Records are taken in order, but handled and acked in any order. A NACK gives a failed record back to the sender.
//
// # Backpressure
//
// A sender needs two things for each record ([SendState.CanSend]). Credit bounds the receiver's queue, and returns
// when a record is taken. Space in the send window bounds the sender's memory, and returns when a record is acked.
// A stalled sink therefore stops the tap, without any frame that says so:
//
//  1. The sink's Write does not return, so the sink takes no more records and grants no more credit.
//  2. Its senders use up their credit. The handlers of their role then block in Emit.
//  3. Blocked handlers take no records, so that role grants no credit either. This repeats on each edge upstream.
//  4. The tap blocks while it emits a record, and does not read the next one.
//
// A sink that takes records but withholds its acks has the same effect, through full windows. Records that wait
// at a merge ([Parked]) take no window space. For those, an ACK reports that a node is over its memory budget.
//
// # Credit and QUIC's flow control
//
// Between nodes, a link is one QUIC stream. QUIC limits unread bytes, which protects buffers but says nothing about
// work: one window of small records can be hours of slow calls, all committed to one node. A sender would also notice
// that limit only in a blocked write, after it has chosen the link. Credit counts records, follows the speed of the
// handlers, and is known beforehand, so a record can go to another node instead. Bytes are limited one layer down, by
// linkio.ReceiveWindow, which keeps QUIC's buffers within the node's memory budget.
//
// # When a link dies
//
// A link ends when its stream breaks, when it is silent ([SilenceDetector]), or when a newer one replaces it
// ([Fences]). It is never resumed. The receiver drops the records that it has not taken, and reclaims their credit.
// The sender still has every unacked record ([Window.All]), and sends each on another link under a new number, or
// keeps it until there is one. If the sender's node has died, its inputs are unacked too, so the same happens one edge
// upstream, and in the end the tap reads them again. A record may thus be handled twice, but is not lost, unless its
// edge is declared lossy. Sinks drop the duplicates by their IDs.
//
// # Other frames
//
// Health, work stealing and all other users of a link's stream are not part of this protocol. Each is an [Attachment],
// whose comment shows how to add one.
package link
