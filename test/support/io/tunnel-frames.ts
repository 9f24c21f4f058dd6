import { FrameDecoder, payloadOf, type FrameType } from '../../../src/wire/tunnel-frame.ts'

/** A frame that stays as it is. */
export interface KeptFrame {
  readonly stream: number
  readonly type: FrameType
  readonly payload: Uint8Array
}

/** A decoder that tells of copies. */
export const keepingDecoder = (onFrame: (frame: KeptFrame) => void): FrameDecoder =>
  new FrameDecoder((frame) => {
    onFrame({ stream: frame.stream, type: frame.type, payload: new Uint8Array(payloadOf(frame)) })
  })

export function decodeAll(chunks: readonly Uint8Array[]): KeptFrame[] {
  const frames: KeptFrame[] = []
  const decoder = keepingDecoder((frame) => frames.push(frame))
  for (const chunk of chunks) decoder.push(chunk)
  return frames
}
