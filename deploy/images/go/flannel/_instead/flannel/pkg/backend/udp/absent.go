// Package udp registers no backend. Upstream's is C, and with C all that stands on `net` is compiled a second time.
package udp
