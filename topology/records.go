package topology

// MaxRecordBytes is the size that Warren's nodes allow for the value of a global parameter, and for the body
// of a request to the management API. Warren keeps its records in global parameters, and some of them have an
// entry for each definition. RabbitMQ's own limits are 128 KiB and 10 MB, which 2,000 and 120,000 entries
// exceed. This one fits the record of the largest definitions file.
const MaxRecordBytes = 128 << 20

// LimitsRequestBodies reports whether every release of the series accepts management.http.max_body_size.
func (s Series) LimitsRequestBodies() bool { return s.atLeast(3, 13) }
