// Package tracing replaces the OpenTelemetry exporters, which this build omits.
package tracing

import "context"

const AttributePrefix = ""

func InitOpenTelemetry(context.Context) error { return nil }
