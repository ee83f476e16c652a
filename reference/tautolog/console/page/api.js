// Requests to the console. A failed request throws an Error with a sentence for the user, and its `status`.

export async function ask(method, body = {}, timeoutMs = 120_000) {
  const headers = { "Content-Type": "application/json", "X-Console-Token": sessionStorage.token ?? "" };
  let answer, data;
  try {
    answer = await fetch(`api/${method}`, { method: "POST", headers, body: JSON.stringify(body), signal: AbortSignal.timeout(timeoutMs) });
    data = await answer.json();
  } catch {
    throw new Error("The console does not answer.");
  }
  if (!answer.ok) throw Object.assign(new Error(sentence(data.error)), { status: answer.status });
  return data;
}

/** Ask for a change. If the response is lost, the change may have been made nevertheless. */
export const change = (...request) => ask(...request).catch((error) => {
  if (error.status) throw error;
  throw new Error(`The outcome is unknown: the cluster may have made this change, so check before you repeat it. ${error.message}`);
});

export function keepToken(token) {
  sessionStorage.token = token.replace(/[^!-~]/g, ""); // a header cannot have other characters
}

export const sentence = (text) => text[0].toUpperCase() + text.slice(1).replace(/\.?$/, ".");
