import { FrameDecoder, payloadOf, type FrameType } from '#ingress/tunnel/tunnel-frame.ts'

/** A frame with its own copy of the payload. */
export interface CopiedFrame {
  readonly stream: number
  readonly type: FrameType
  readonly payload: Uint8Array
}

/** Creates a decoder whose frames stay valid after the callback returns. */
export const copyingDecoder = (onFrame: (frame: CopiedFrame) => void): FrameDecoder =>
  new FrameDecoder((frame) => {
    onFrame({ stream: frame.stream, type: frame.type, payload: new Uint8Array(payloadOf(frame)) })
  })

/** Decodes all frames in a sequence of chunks. */
export function decodeAll(chunks: readonly Uint8Array[]): CopiedFrame[] {
  const frames: CopiedFrame[] = []
  const decoder = copyingDecoder((frame) => frames.push(frame))
  for (const chunk of chunks) decoder.push(chunk)
  return frames
}
