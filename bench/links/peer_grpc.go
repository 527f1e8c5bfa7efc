//go:build linux

package main

import (
	"context"
	"encoding/binary"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/mem"

	"weir/internal/base/wait"
)

// This file measures how fast gRPC carries records between two processes, for comparison with weir's own links. Each of
// the two processes is a peer: one sends, and the other receives.
const (
	// grpcWindowBytes is the flow-control window. By default gRPC grows its window to suit the connection, up to this size.
	grpcWindowBytes = 16 << 20
	// grpcBufferBytes is the size of gRPC's socket read and write buffers. The default is 32 KiB.
	grpcBufferBytes = 256 << 10
	// maxGRPCRecordBytes is the limit on a message's size. It exceeds the largest record that the benchmark sends.
	maxGRPCRecordBytes = 32 << 20
)

// rawCodec is a gRPC codec that passes bytes through, so that the measured time includes no serialization. Marshal takes
// a *[]byte, and does not copy it. Unmarshal takes a func([]byte), and calls it with the message in one contiguous
// buffer from gRPC's pool, which is also how the protobuf codec reads a message.
type rawCodec struct{}

func (rawCodec) Name() string { return "raw" }

func (rawCodec) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(*v.(*[]byte))}, nil
}

func (rawCodec) Unmarshal(data mem.BufferSlice, v any) error {
	contiguous := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer contiguous.Free()
	v.(func([]byte))(contiguous.ReadOnlyData())
	return nil
}

// dialGRPC opens the sending end of the gRPC benchmark, a single bidirectional stream. p.Join is the receiver's address.
// Each record is one message. Each message from the receiver is a cumulative ack: the number of records that have
// arrived.
func (p *peer) dialGRPC() (recordSender, error) {
	c, err := grpc.NewClient("passthrough:///"+p.Join, grpc.WithTransportCredentials(credentials.NewTLS(p.tls)), grpc.WithNoProxy(),
		grpc.WithWriteBufferSize(grpcBufferBytes), grpc.WithReadBufferSize(grpcBufferBytes), grpc.WithDisableRetry())
	if err != nil {
		return recordSender{}, err
	}
	s, err := c.NewStream(context.Background(), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/links/Records", grpc.ForceCodecV2(rawCodec{}))
	if err != nil {
		return recordSender{}, err
	}
	var acked atomic.Uint64
	go func() {
		ack := func(b []byte) { acked.Store(binary.BigEndian.Uint64(b)) }
		for s.RecvMsg(ack) == nil {
		}
	}()
	return recordSender{
		send: func(body []byte) error { return s.SendMsg(&body) },
		flush: func(sent uint64) error {
			for acked.Load() < sent && s.Context().Err() == nil {
				time.Sleep(time.Millisecond)
			}
			return s.Context().Err()
		},
	}, nil
}

// listenGRPC starts the receiving end of the gRPC benchmark, and returns its address.
func (p *peer) listenGRPC() (string, error) {
	l, err := net.Listen("tcp", net.JoinHostPort(p.Host, "0"))
	if err != nil {
		return "", err
	}
	server := grpc.NewServer(grpc.Creds(credentials.NewTLS(p.tls)), grpc.ForceServerCodecV2(rawCodec{}), grpc.MaxRecvMsgSize(maxGRPCRecordBytes),
		grpc.StaticStreamWindowSize(grpcWindowBytes), grpc.StaticConnWindowSize(grpcWindowBytes),
		grpc.WriteBufferSize(grpcBufferBytes), grpc.ReadBufferSize(grpcBufferBytes), grpc.UnknownServiceHandler(p.receiveGRPC))
	go func() { exitOnError(server.Serve(l)) }()
	return l.Addr().String(), nil
}

// receiveGRPC counts the records of a stream, and acks them cumulatively, at most once per millisecond.
func (p *peer) receiveGRPC(_ any, s grpc.ServerStream) error {
	recordArrived := make(chan struct{}, 1)
	defer close(recordArrived)
	go func() {
		for range recordArrived {
			ack := binary.BigEndian.AppendUint64(nil, p.arrivedRecords.Load())
			_ = s.SendMsg(&ack) // If the stream is broken, RecvMsg fails too.
			time.Sleep(time.Millisecond)
		}
	}()
	onRecord := func(body []byte) { p.countRecord(body) }
	for {
		if err := s.RecvMsg(onRecord); err != nil {
			return err
		}
		wait.Notify(recordArrived)
	}
}
