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
)

const (
	// grpcWindowBytes is the flow control window. It is the most that gRPC's own estimate grows to.
	grpcWindowBytes = 16 << 20
	// grpcBufferBytes is what gRPC reads and writes its socket by. The default is 32 KiB.
	grpcBufferBytes = 256 << 10
	// grpcRecordBytesMax is more than the largest record.
	grpcRecordBytesMax = 32 << 20
)

// rawCodec sends a *[]byte without a copy. It receives into a func([]byte), which gets the message in one piece from gRPC's pool,
// as the codec of protobuf does.
type rawCodec struct{}

func (rawCodec) Name() string { return "raw" }

func (rawCodec) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(*v.(*[]byte))}, nil
}

func (rawCodec) Unmarshal(data mem.BufferSlice, v any) error {
	whole := data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer whole.Free()
	v.(func([]byte))(whole.ReadOnlyData())
	return nil
}

// dialGRPC opens one stream. Each record is a message, and each message that comes back is the number of records that have arrived.
func (p *peer) dialGRPC() (sender, error) {
	c, err := grpc.NewClient("passthrough:///"+p.Join, grpc.WithTransportCredentials(credentials.NewTLS(p.tls)), grpc.WithNoProxy(),
		grpc.WithWriteBufferSize(grpcBufferBytes), grpc.WithReadBufferSize(grpcBufferBytes), grpc.WithDisableRetry())
	if err != nil {
		return sender{}, err
	}
	s, err := c.NewStream(context.Background(), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, "/links/Records", grpc.ForceCodecV2(rawCodec{}))
	if err != nil {
		return sender{}, err
	}
	var acked atomic.Uint64
	go func() {
		ack := func(b []byte) { acked.Store(binary.BigEndian.Uint64(b)) }
		for s.RecvMsg(ack) == nil {
		}
	}()
	return sender{
		send: func(body []byte) error { return s.SendMsg(&body) },
		flush: func(sent uint64) error {
			for acked.Load() < sent && s.Context().Err() == nil {
				time.Sleep(time.Millisecond)
			}
			return s.Context().Err()
		},
	}, nil
}

func (p *peer) listenGRPC() (string, error) {
	l, err := net.Listen("tcp", net.JoinHostPort(p.Host, "0"))
	if err != nil {
		return "", err
	}
	server := grpc.NewServer(grpc.Creds(credentials.NewTLS(p.tls)), grpc.ForceServerCodecV2(rawCodec{}), grpc.MaxRecvMsgSize(grpcRecordBytesMax),
		grpc.StaticStreamWindowSize(grpcWindowBytes), grpc.StaticConnWindowSize(grpcWindowBytes),
		grpc.WriteBufferSize(grpcBufferBytes), grpc.ReadBufferSize(grpcBufferBytes), grpc.UnknownServiceHandler(p.receiveGRPC))
	go func() { fatal(server.Serve(l)) }()
	return l.Addr().String(), nil
}

// receiveGRPC takes records, and acks them cumulatively, at most once in a millisecond.
func (p *peer) receiveGRPC(_ any, s grpc.ServerStream) error {
	news := make(chan struct{}, 1)
	defer close(news)
	go func() {
		for range news {
			ack := binary.BigEndian.AppendUint64(nil, p.arrived.Load())
			_ = s.SendMsg(&ack) // RecvMsg fails too if the stream has broken.
			time.Sleep(time.Millisecond)
		}
	}()
	take := func(body []byte) { p.take(body) }
	for {
		if err := s.RecvMsg(take); err != nil {
			return err
		}
		select {
		case news <- struct{}{}:
		default:
		}
	}
}
