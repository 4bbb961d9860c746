package main

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/florianl/go-nfqueue/v2"
	"github.com/mdlayher/netlink"
	"sigs.k8s.io/kube-network-policies/pkg/network"
)

const (
	queueNumber = 7074
	headerBytes = 128 // the longest headers of IPv4 and TCP have 60 each
	// A packet whose pod is not known yet is held, since a lost query costs a resolver five seconds.
	mostHeld, holdFor, askEvery = 256, 2 * time.Second, 50 * time.Millisecond
)

// answerQueue has each packet that the kernel hands over judged, from now on.
func answerQueue(ctx context.Context, judge func(network.Packet) verdict) error {
	queue, err := nfqueue.Open(&nfqueue.Config{
		NfQueue: queueNumber, MaxPacketLen: headerBytes, MaxQueueLen: 4096,
		Copymode: nfqueue.NfQnlCopyPacket, Flags: nfqueue.NfQaCfgFlagGSO, WriteTimeout: time.Second,
	})
	if err != nil {
		return err
	}
	// What does not fit into the socket is dropped, and sent again by whoever sent it.
	if err := queue.SetOption(netlink.NoENOBUFS, true); err != nil {
		return err
	}
	answer := func(id uint32, said verdict) {
		word := nfqueue.NfDrop
		if said == admit {
			word = nfqueue.NfAccept
		}
		if err := queue.SetVerdict(id, word); err != nil {
			log.Print("a verdict was lost: ", err)
		}
	}
	held := make(chan struct{}, mostHeld)
	take := func(given nfqueue.Attribute) int {
		if given.PacketID == nil || given.Payload == nil {
			return 0
		}
		var headers [headerBytes]byte // the parser reads beyond the end of a packet that is cut short
		copy(headers[:], *given.Payload)
		packet, err := network.ParsePacket(headers[:])
		said := refuse
		if err == nil {
			said = judge(packet)
		}
		if said != postpone || len(held) == mostHeld {
			answer(*given.PacketID, said)
			return 0
		}
		held <- struct{}{}
		go func() {
			answer(*given.PacketID, awaitVerdict(packet, judge))
			<-held
		}()
		return 0
	}
	goOn := func(err error) int {
		log.Print("the kernel's queue: ", err)
		return 0
	}
	if err := queue.RegisterWithErrorFunc(ctx, take, goOn); err != nil {
		return fmt.Errorf("the kernel hands over no packets (is there a module nfnetlink_queue?): %w", err)
	}
	return nil
}

func awaitVerdict(packet network.Packet, judge func(network.Packet) verdict) verdict {
	said := postpone
	for end := time.Now().Add(holdFor); said == postpone && time.Now().Before(end); said = judge(packet) {
		time.Sleep(askEvery)
	}
	return said
}
