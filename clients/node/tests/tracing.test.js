// The runner's spans, on OpenTelemetry's SDK.
'use strict';

const assert = require('node:assert/strict');
const { SpanKind, SpanStatusCode, context, propagation, trace } = require('@opentelemetry/api');
const {
  InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor,
} = require('@opentelemetry/sdk-trace-node');
const { Relay } = require('idem-inbox');
const { nothing, testPool, until } = require('./drivers');

const exporter = new InMemorySpanExporter();
new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();
const tracer = trace.getTracer('test');
const [TRACE, PARENT] = ['a'.repeat(32), 'b'.repeat(16)];
const traceparent = `00-${TRACE}-${PARENT}-01`;

async function spansOf(consumer, count) {
  const spans = () => exporter.getFinishedSpans().filter(({ name }) => name === `process ${consumer}`);
  await until(() => spans().length === count);
  return spans();
}

testPool('every try continues the trace, which only the handler passes on', async (world) => {
  const { runner, execute, consumer } = world;
  await execute("SELECT idem_set_schedule($consumer, first => '1 ms')");
  const published = [];
  const traced = runner(async (_, { tryNumber, send }) => {
    assert.equal(tryNumber, 2);
    await send('out', '');
    const injected = {};
    propagation.inject(context.active(), injected);
    await send('out', '', injected);
  }, { publish: ({ headers }) => void published.push(headers) });
  await tracer.startActiveSpan('another trace', () =>
    traced.handle({ id: 'a', headers: { traceparent: Buffer.from(traceparent), tracestate: 'a=b' } }));
  await until(() => published.length === 2);

  const spans = await spansOf(consumer, 2);
  assert.deepEqual(spans.map((span) => [span.kind, span.parentSpanContext.spanId, span.status.code]),
    [SpanStatusCode.ERROR, SpanStatusCode.UNSET].map((code) => [SpanKind.CONSUMER, PARENT, code]));
  assert.deepEqual(published, [
    {}, { traceparent: `00-${TRACE}-${spans[1].spanContext().spanId}-01`, tracestate: 'a=b' }]);
});

testPool('spans follow the messaging conventions', async ({ runner, execute, consumer }) => {
  await execute("SELECT idem_set_schedule($consumer, first => '1 ms')");
  class Declined extends Error {}
  const spans = [];
  function failAtFirst(error) {
    if (spans.push(trace.getActiveSpan()) % 2) throw error;
  }
  await runner(async (_, { send }) => {
    await send('out', '', { traceparent });
    failAtFirst(new Declined());
  }, { publish() { failAtFirst(new TypeError()); } }).handle({ id: 'a' });
  await until(() => spans.length === 4);

  const names = ['system', 'operation.name', 'operation.type', 'destination.name', 'consumer.group.name'];
  const processing = ['idem_inbox', 'process', 'process', consumer, consumer];
  const sending = ['idem_inbox', 'send', 'send', 'out', undefined];
  assert.deepEqual(spans.map(({ attributes }) => names.map((name) => attributes[`messaging.${name}`])),
    [processing, processing, sending, sending]);
  assert.deepEqual(spans.map(({ attributes }) => attributes['error.type']),
    ['Declined', undefined, 'TypeError', undefined]);
});

testPool('a span that observe has started in the trace stays the parent', async ({ runner, consumer }) => {
  let outer;
  function observe({ messages: [{ headers }] }, run) {
    outer = tracer.startSpan('observe', {}, propagation.extract(context.active(), headers));
    return context.with(trace.setSpan(context.active(), outer), run);
  }
  await runner(nothing, { observe }).handle({ id: 'a', headers: { traceparent } });
  const [span] = await spansOf(consumer, 1);
  assert.equal(span.parentSpanContext.spanId, outer.spanContext().spanId);
});

testPool('a retry does not join the request that started the runner', async ({ runner, consumer }) => {
  await tracer.startActiveSpan('request', () =>
    runner(nothing).receive({ id: 'a', headers: { traceparent: 'malformed' } }));
  const [span] = await spansOf(consumer, 1);
  assert.equal(span.parentSpanContext, undefined);
});

testPool('a relay continues the stored trace, and polls leave no spans', async (world) => {
  const { t, adapter, consumer, execute, runner } = world;
  const [polls, spans] = [new Map(), []];
  const instrumented = {
    ...adapter,
    query(tx, text, values) {
      const [name] = /idem_(unsent_lease|retry_take)\(/.exec(text) ?? [];
      if (name) polls.set(name, polls.get(name) || tracer.startSpan(name).isRecording());
      return adapter.query(tx, text, values);
    },
  };
  for (const headers of [{ traceparent }, {}]) {
    await execute("SELECT idem_enqueue($consumer, 'out', '', $1, 'key')", [headers]);
  }
  const relay = new Relay(instrumented, consumer, { logger: { warn: nothing, error: nothing },
    publish() { spans.push(trace.getActiveSpan()); } });
  t.after(() => relay.stop());
  await Promise.all([relay.start(), runner(nothing, {}, instrumented).start()]);
  await until(() => spans.length === 2 && polls.size === 2);

  const [traced, untraced] = spans;
  assert.deepEqual([traced.kind, traced.spanContext().traceId, traced.parentSpanContext.spanId, untraced],
    [SpanKind.PRODUCER, TRACE, PARENT, undefined]);
  assert.deepEqual([...polls.values()], [false, false]);
});
