// What the ingress needs to end a gRPC call by itself (gRPC's PROTOCOL-HTTP2.md).
import { valueOf } from '../../router/field-value.ts'
import { ascii } from '../message/char-classes.ts'
import type { ResponseHead } from '../message/message.ts'

const contentTypeName = ascii('content-type')

/** Whether a response is gRPC. gRPC-Web is not, because its status is a part of the body. */
export const isGrpcResponse = (head: ResponseHead): boolean =>
  /^application\/grpc(?:$|[+;])/i.test(valueOf(head, contentTypeName))

/**
 * The trailer section with the status UNAVAILABLE, which a client also reports for a lost connection.
 * A reset of the stream would be INTERNAL, which few clients retry.
 */
export const unavailableTrailer: Uint8Array = ascii(
  'grpc-status: 14\r\ngrpc-message: the response of the task is incomplete\r\n\r\n',
)
