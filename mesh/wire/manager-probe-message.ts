import * as z from 'zod'
import { decodeJson, encodeJson, type FrameRefused } from './frames.ts'

/** What a node says when a manager calls it; the question has no content. */
export interface RollCallAnswer {
  /** Its wall clock. */
  readonly nowMs: number
  /** It hears what the cluster wants of it. */
  readonly isInTouch: boolean
}

const answer: z.ZodType<RollCallAnswer> = z.object({ nowMs: z.number(), isInTouch: z.boolean() })

export const encodeRollCallAnswer = (value: RollCallAnswer): Uint8Array => encodeJson(value)

export const decodeRollCallAnswer = (bytes: Uint8Array): RollCallAnswer | FrameRefused =>
  decodeJson(answer, bytes)
