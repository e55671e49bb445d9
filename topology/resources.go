package topology

// OwnerResource names the resource by which a stack's state identifies itself. Programs that work with the
// state look for it.
const OwnerResource = "owner"

// ProtectResource names the resource that keeps Pulumi from destroying a protected stack. Pulumi's refusal
// shows that name and nothing else of Warren's, so it is the name of the setting.
const ProtectResource = "warren:protect"

// EngineResource names the Docker provider of a host in a stack's state. All such names begin with
// EngineResource("").
func EngineResource(host string) string { return "engine-" + host }
