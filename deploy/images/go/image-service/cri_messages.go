package main

// This file reads and writes the few fields of CRI messages that the service needs (api.proto of k8s.io/cri-api),
// and of containerd's snapshots.proto.

import (
	"encoding/binary"

	"google.golang.org/protobuf/encoding/protowire"
)

const (
	frameHeaderBytes = 5 // the compression flag and the message's length

	imageField         = 1 // of requests, responses and ImageSpec
	authField          = 2 // of PullImageRequest
	usernameField      = 1 // of AuthConfig
	passwordField      = 2
	serverAddressField = 4
	verboseField       = 2 // of ImageStatusRequest
	infoField          = 2 // of ImageStatusResponse
	mapValueField      = 2
	filesystemsField   = 1 // of ImageFsInfoResponse
	filesystemIDField  = 2 // of FilesystemUsage
	snapshotterField   = 1 // of StatSnapshotRequest and ListSnapshotsRequest
	snapshotKeyField   = 2 // of StatSnapshotRequest
	parentField        = 2 // of a snapshot's Info
)

// encodeImage returns the body of an ImageStatusRequest.
func encodeImage(name string) []byte {
	return frame(appendImage(nil, name))
}

// decodeImage returns `image.image` of an ImageStatusRequest or a PullImageRequest, or `image.id` of an
// ImageStatusResponse. All these fields have the number 1.
func decodeImage(body []byte) string {
	return string(readFirstField(readFirstField(unframe(body))))
}

// encodeVerboseStatus returns the body of an ImageStatusRequest whose response includes the image's configuration.
func encodeVerboseStatus(name string) []byte {
	message := protowire.AppendTag(appendImage(nil, name), verboseField, protowire.VarintType)
	return frame(protowire.AppendVarint(message, 1))
}

// decodeImageInfo returns `info["info"]` of an ImageStatusResponse, which is JSON.
func decodeImageInfo(body []byte) []byte {
	for _, entry := range readFields(unframe(body), infoField) {
		if string(readFirstField(entry)) == "info" {
			return readField(entry, mapValueField)
		}
	}
	return nil
}

// decodeMountpoints returns each `image_filesystems.fs_id.mountpoint` of an ImageFsInfoResponse.
func decodeMountpoints(body []byte) (paths []string) {
	for _, usage := range readFields(unframe(body), filesystemsField) {
		paths = append(paths, string(readFirstField(readField(usage, filesystemIDField))))
	}
	return paths
}

// encodeSnapshotRequest returns the body of a StatSnapshotRequest, or of a ListSnapshotsRequest if `key` is empty.
func encodeSnapshotRequest(snapshotter, key string) []byte {
	message := appendField(nil, snapshotterField, []byte(snapshotter))
	if key != "" {
		message = appendField(message, snapshotKeyField, []byte(key))
	}
	return frame(message)
}

// decodeSnapshotParent returns `info.parent` of a StatSnapshotResponse.
func decodeSnapshotParent(body []byte) string {
	return string(readField(readFirstField(unframe(body)), parentField))
}

// decodePulledID returns `image_ref` of a PullImageResponse.
func decodePulledID(body []byte) string {
	return string(readFirstField(unframe(body)))
}

// encodePulledID returns the body of a PullImageResponse.
func encodePulledID(id string) []byte {
	return frame(appendField(nil, imageField, []byte(id)))
}

// redirectPull replaces the image name and the credentials of a PullImageRequest.
func redirectPull(body []byte, source candidate) []byte {
	// A repeated message is merged into the first, so the image's other fields are kept.
	message := appendImage(removeField(unframe(body), authField), source.name)
	if source.login != nil {
		auth := appendField(nil, usernameField, []byte(source.login.Username))
		auth = appendField(auth, passwordField, []byte(source.login.Password))
		auth = appendField(auth, serverAddressField, []byte(source.login.Server))
		message = appendField(message, authField, auth)
	}
	return frame(message)
}

func frame(message []byte) []byte {
	return append(binary.BigEndian.AppendUint32([]byte{0}, uint32(len(message))), message...)
}

func unframe(body []byte) []byte {
	return body[min(frameHeaderBytes, len(body)):]
}

func appendImage(message []byte, name string) []byte {
	return appendField(message, imageField, appendField(nil, imageField, []byte(name)))
}

func appendField(message []byte, number protowire.Number, value []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(message, number, protowire.BytesType), value)
}

func removeField(message []byte, removed protowire.Number) (kept []byte) {
	for {
		number, _, length := protowire.ConsumeField(message)
		if length < 0 {
			return kept
		}
		if number != removed {
			kept = append(kept, message[:length]...)
		}
		message = message[length:]
	}
}

func readFirstField(message []byte) []byte {
	return readField(message, 1)
}

func readField(message []byte, number protowire.Number) []byte {
	if values := readFields(message, number); len(values) > 0 {
		return values[0]
	}
	return nil
}

func readFields(message []byte, wanted protowire.Number) (values [][]byte) {
	for {
		number, kind, length := protowire.ConsumeField(message)
		if length < 0 {
			return values
		}
		if number == wanted && kind == protowire.BytesType {
			value, _ := protowire.ConsumeBytes(message[protowire.SizeTag(number):])
			values = append(values, value)
		}
		message = message[length:]
	}
}
