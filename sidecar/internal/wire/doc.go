// Package wire encodes and decodes the client protocol: frames and messages, as defined in
// docs/protocol.md.
//
// It only works on byte slices. It uses no sockets and no goroutines. A decoded [Request] points
// into its frame, and is valid as long as the frame is.
//
// # Guarantees
//
//   - A length that a client sends never decides how much memory is allocated. Decoding
//     allocates memory only for lists of keys, and [MaxKeys] limits those.
//   - Decoding a request is not recursive, so nested data can't exhaust the stack.
//   - An unknown parameter, or one of the wrong type, is an error.
package wire
