// The formats of a message. docs/operate/monitoring.md describes them to the authors of receivers.
import type { WebhookFormat } from '#model/notify/receiver.ts'
import { headlineOf, plainTextOf, type NotifyEvent, type NotifyMessage } from './message.ts'

/** The format's part of a POST request. */
export interface RenderedMessage {
  readonly headers: Readonly<Record<string, string>>
  readonly body: string
  /** Parameters to set in the URL. */
  readonly query?: Readonly<Record<string, string>>
}

/**
 * Longest text of a message for Slack, Discord and ntfy. Discord takes 2,000 characters, also in
 * Slack's format, and ntfy 4,096 bytes.
 */
const maxChatBytes = 1700
/**
 * Longest text of a message for Teams and Gotify. Teams takes 28 KB, and each line is an element of
 * its card.
 */
const maxPageBytes = 3000

const json = (body: object): RenderedMessage => ({
  headers: { 'content-type': 'application/json' },
  body: JSON.stringify(body),
})

/** Renders a message. The signature of the format `json` is added when it is sent. */
export const renderMessage = (format: WebhookFormat, message: NotifyMessage): RenderedMessage =>
  renderers[format](message)

const renderers: Record<WebhookFormat, (message: NotifyMessage) => RenderedMessage> = {
  json,
  slack: (message) => json({ text: plainTextOf(message, maxChatBytes, escapeSlack) }),
  ntfy: renderNtfy,
  discord: renderDiscord,
  gotify: renderGotify,
  teams: renderTeams,
}

/** Returns the subject and the plain text of an e-mail. It has every event in full. */
export const renderMail = (message: NotifyMessage): { subject: string; text: string } => ({
  subject: `[meshd] ${headlineOf(message.events)}`,
  text: `${plainTextOf(message, Infinity)}\n`,
})

function worstOf({ events }: NotifyMessage): NotifyEvent['severity'] {
  const severities = new Set(events.map(({ severity }) => severity))
  if (severities.has('error')) return 'error'
  return severities.has('warning') ? 'warning' : 'info'
}

/**
 * Escapes `&`, `<` and `>` for Slack. A zero-width space after `@` keeps `@channel` from being a
 * mention in other chats that take this format. A name such as `web@file` is no mention, and stays
 * as it is, so that it can be copied.
 */
const escapeSlack = (text: string): string =>
  text
    .replaceAll('&', '&amp;')
    .replaceAll('<', '&lt;')
    .replaceAll('>', '&gt;')
    .replaceAll(/(?<![a-z\d])@|@(?=everyone|here)/gi, '@\u200b')

/** The ntfy tag for each severity. A tag that names an emoji is shown as that emoji. */
const ntfyTags = { error: 'rotating_light', warning: 'warning', info: 'white_check_mark' }

/**
 * Renders a message for ntfy: plain text, with the title and the priority in headers. See
 * https://docs.ntfy.sh/publish/.
 */
function renderNtfy(message: NotifyMessage): RenderedMessage {
  const severity = worstOf(message)
  const headers = {
    'content-type': 'text/plain; charset=utf-8',
    title: headlineOf(message.events).replace(/[^ -~]/g, '?'),
    priority: severity === 'error' ? 'high' : 'default',
    tags: ntfyTags[severity],
  }
  return { headers, body: plainTextOf(message, maxChatBytes) }
}

/**
 * Escapes Markdown outside code spans. Otherwise the underscores of a name such as `my_shop_db`
 * would make it italic.
 */
const escapeMarkdown = (text: string): string =>
  text.replace(/`[^`]+`|[\\`*_~|<[\]]/g, (part) => (part.length > 1 ? part : `\\${part}`))

const suppressEmbedsFlag = 4

/**
 * Renders a message for Discord's "Execute Webhook". Without `wait`, Discord reports success for a
 * message that it does not save.
 */
function renderDiscord(message: NotifyMessage): RenderedMessage {
  const content = plainTextOf(message, maxChatBytes, escapeMarkdown)
  const body = { content, allowed_mentions: { parse: [] }, flags: suppressEmbedsFlag }
  return { ...json(body), query: { wait: 'true' } }
}

/**
 * The Gotify priority for each severity. Gotify's Android client makes a sound from 4, and shows a
 * pop-up from 8.
 */
const gotifyPriorities = { error: 8, warning: 5, info: 2 }

/** Renders a message for Gotify. See https://gotify.net/docs/pushmsg. */
function renderGotify(message: NotifyMessage): RenderedMessage {
  return json({
    title: headlineOf(message.events),
    message: plainTextOf(message, maxPageBytes),
    priority: gotifyPriorities[worstOf(message)],
  })
}

/**
 * Renders a message as an Adaptive Card, which the workflows of Teams take. Each line is a
 * `TextRun`, which unlike a `TextBlock` is not Markdown.
 */
function renderTeams(message: NotifyMessage): RenderedMessage {
  const body = plainTextOf(message, maxPageBytes)
    .split('\n\n')
    .flatMap((paragraph) =>
      paragraph.split('\n').map((text, index) => ({
        type: 'RichTextBlock',
        spacing: index === 0 ? 'Medium' : 'None',
        inlines: [{ type: 'TextRun', text }],
      })),
    )
  const content = { type: 'AdaptiveCard', version: '1.2', body }
  const card = { contentType: 'application/vnd.microsoft.card.adaptive', content }
  return json({ type: 'message', summary: headlineOf(message.events), attachments: [card] })
}
