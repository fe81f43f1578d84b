// Adjusts the queries that the theme sends to its search worker, which has no settings for this.
const SEARCH_QUERY = 2;

/** A leading hyphen would exclude the word of --resume. In a pasted message, "a" would match as a prefix. */
function rewriteQuery(query) {
  const all = query.match(/\w+/g) ?? [];
  const words = all.length > 3 ? all.filter(word => /\D/.test(word)) : all; // a message's numbers vary
  return words.map((word, i) => (i > 1 || i < words.length - 1 ? `${word}^1` : word)).join(' ');
}

const send = Worker.prototype.postMessage;
Worker.prototype.postMessage = function (message) {
  send.call(this, message.type === SEARCH_QUERY ? { ...message, data: rewriteQuery(message.data) } : message);
};
