// Package tencentvpc registers no backend. Upstream's brings the library of that cloud.
package tencentvpc
