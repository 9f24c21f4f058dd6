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
  /** The size to which the window of a client's stream may grow; see `window-growth.ts`. */
  readonly maxStreamWindowBytes: number
  /**
   * Limit on a connection's streams whose client does not read (CVE-2019-9517). Each holds up to a
   * window of its response. While all streams of the thread hold more than `thresholdBytes`, such
   * streams beyond `max` are reset.
   */
  readonly blockedStreams: { readonly thresholdBytes: number; readonly max: number }
  /** The size of an encoded header block, and the frames that it may take (CVE-2024-27316). */
  readonly maxHeaderBlockBytes: number
  readonly maxContinuationFrames: number
  /**
   * The most header blocks that are read in one loop iteration. Further input waits for the next
   * iteration, so that other connections are served.
   */
  readonly maxHeaderBlocksPerIteration: number
  /**
   * The allowed rate of streams that a client cancels (CVE-2023-44487), or that are refused or
   * reset because of what it sent (CVE-2025-8671). Two completed streams make up for one reset.
   */
  readonly resets: EventRate
  /**
   * The allowed rate of frames that carry no part of a message: PING, SETTINGS, PRIORITY,
   * WINDOW_UPDATE, empty DATA and unknown types (CVE-2019-9512, -9513, -9515, -9518). Each sent
   * frame of a message allows four more.
   */
  readonly controlFrames: EventRate
  /**
   * The allowed rate of SETTINGS frames, which sent frames do not raise. A new window size changes
   * every open stream, so such a frame costs far more than the other control frames.
   */
  readonly settingsFrames: EventRate
}

/**
 * The window of a client's stream until a task takes its body. It is small, because it is what a
 * waiting request holds. A client is still in TCP's slow start when the rest of the window arrives.
 */
export const prereadBytes = 64 * 1024

export const defaultHttp2Limits: Http2Limits = {
  maxConcurrentStreams: 250,
  streamWindowBytes: 512 * 1024,
  connectionWindowBytes: 2 * 1024 * 1024,
  maxStreamWindowBytes: 8 * 1024 * 1024,
  blockedStreams: { thresholdBytes: 128 * 1024 * 1024, max: 4 },
  maxHeaderBlockBytes: maxBlockBytes,
  maxContinuationFrames: maxBlockBytes / maxPayloadBytes,
  maxHeaderBlocksPerIteration: 32,
  resets: { burst: 500, perSecond: 50 },
  controlFrames: { burst: 1000, perSecond: 100 },
  settingsFrames: { burst: 100, perSecond: 10 },
}

/**
 * The limits of a caller of `mesh.http`. Its connection carries the calls of a whole application,
 * which may start or cancel all of them at once.
 */
export const internalHttp2Limits: Http2Limits = {
  ...defaultHttp2Limits,
  maxConcurrentStreams: 5000,
  resets: { burst: 10_000, perSecond: 1000 },
  controlFrames: { burst: 20_000, perSecond: 2000 },
}
