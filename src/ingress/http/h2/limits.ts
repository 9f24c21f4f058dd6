// What one HTTP/2 connection may cost. A peer that exceeds a rate gets GOAWAY with ENHANCE_YOUR_CALM.
import { maxBlockBytes } from '../hpack/decoded-fields.ts'
import { maxPayloadBytes } from './frame.ts'

/** A number of events that may happen at once, and the rate at which that number is restored. */
export interface EventRate {
  readonly burst: number
  readonly perSecond: number
}

/** The limits of a connection. The size of a decoded head is limited by `max-header-size`. */
export interface Http2Limits {
  readonly maxConcurrentStreams: number
  /** The received body bytes that may wait, for each stream and for all. At least 65,535. */
  readonly streamWindowBytes: number
  readonly connectionWindowBytes: number
  /**
   * A stream whose client does not read holds up to a window of its response. While all streams of
   * the thread hold more than `thresholdBytes`, a connection's further such streams are reset
   * (CVE-2019-9517).
   */
  readonly blockedStreams: { readonly thresholdBytes: number; readonly max: number }
  /** The size of an encoded header block, and the frames that it may take (CVE-2024-27316). */
  readonly maxHeaderBlockBytes: number
  readonly maxContinuationFrames: number
  /** Further input waits for the next loop iteration, so that other connections are served. */
  readonly maxHeaderBlocksPerIteration: number
  /**
   * Streams that a client cancels (CVE-2023-44487), or that are refused or reset because of what it
   * sent (CVE-2025-8671). Two completed streams make up for one.
   */
  readonly resets: EventRate
  /**
   * Frames that carry no part of a message: PING, SETTINGS, PRIORITY, WINDOW_UPDATE, empty DATA and
   * unknown types (CVE-2019-9512, -9513, -9515, -9518). Each sent frame of a message allows four more.
   */
  readonly controlFrames: EventRate
}

export const defaultHttp2Limits: Http2Limits = {
  maxConcurrentStreams: 250,
  streamWindowBytes: 512 * 1024,
  connectionWindowBytes: 2 * 1024 * 1024,
  blockedStreams: { thresholdBytes: 128 * 1024 * 1024, max: 4 },
  maxHeaderBlockBytes: maxBlockBytes,
  maxContinuationFrames: maxBlockBytes / maxPayloadBytes,
  maxHeaderBlocksPerIteration: 32,
  resets: { burst: 500, perSecond: 50 },
  controlFrames: { burst: 1000, perSecond: 100 },
}
