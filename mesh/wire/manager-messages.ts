/** Two small request-response protocols of managers: the manager check and the node probe. */
import * as z from 'zod'
import type { NodeId } from '../base/ids.ts'
import { decodeJson, encodeJson, type FrameRefused } from './frames.ts'
import { nodeIdText } from './member-address.ts'

/** Asks a manager whether its catalog lists `node` as a manager. */
export interface ManagerCheckRequest {
  readonly node: NodeId
}

/** The response to a `ManagerCheckRequest`. */
export interface ManagerCheckResponse {
  readonly isManager: boolean
  /** The applied index of the responder's catalog. */
  readonly index: number
}

const checkRequest: z.ZodType<ManagerCheckRequest> = z.object({
  node: nodeIdText,
})

const checkResponse: z.ZodType<ManagerCheckResponse> = z.object({
  isManager: z.boolean(),
  index: z.int().nonnegative(),
})

/** Encodes a manager check request as JSON. */
export const encodeManagerCheckRequest = (value: ManagerCheckRequest): Uint8Array =>
  encodeJson(value)

/** Validates a manager check request. */
export const decodeManagerCheckRequest = (bytes: Uint8Array): ManagerCheckRequest | FrameRefused =>
  decodeJson(checkRequest, bytes)

/** Encodes a manager check response as JSON. */
export const encodeManagerCheckResponse = (value: ManagerCheckResponse): Uint8Array =>
  encodeJson(value)

/** Validates a manager check response. */
export const decodeManagerCheckResponse = (
  bytes: Uint8Array,
): ManagerCheckResponse | FrameRefused => decodeJson(checkResponse, bytes)

/** A node's response to a probe from a manager. The request is empty. */
export interface ManagerProbeResponse {
  /** The node's wall-clock time. */
  readonly nowMs: number
  /** The node is receiving catalog updates. `isInTouch` is a wire name. */
  readonly isInTouch: boolean
}

const probeResponse: z.ZodType<ManagerProbeResponse> = z.object({
  nowMs: z.number(),
  isInTouch: z.boolean(),
})

/** Encodes a probe response as JSON. */
export const encodeManagerProbeResponse = (value: ManagerProbeResponse): Uint8Array =>
  encodeJson(value)

/** Validates a probe response. */
export const decodeManagerProbeResponse = (
  bytes: Uint8Array,
): ManagerProbeResponse | FrameRefused => decodeJson(probeResponse, bytes)
