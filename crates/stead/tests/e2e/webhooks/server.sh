# A minimal admission webhook. It prints its self-signed certificate in base64, then labels or rejects objects.
cd /tmp
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -subj /CN=hook \
    -addext subjectAltName=DNS:hook.default.svc -keyout key.pem -out crt.pem 2>/dev/null
base64 -w0 crt.pem; echo
mkfifo answers
openssl s_server -accept 8443 -cert crt.pem -key key.pem -quiet <answers 2>/dev/null | {
    exec 3>answers
    while IFS= read -r line; do
        line=$(printf %s "$line" | tr -d '\r')
        case $line in
        [Cc]ontent-[Ll]ength:*) length=${line#*: } ;;
        '')
            body=$(head -c "$length")
            uid=$(printf %s "$body" | sed -E 's/.*"uid":"([^"]*)","userInfo".*/\1/; s/.*"request":\{"uid":"([^"]*)".*/\1/')
            case $body in
            *'"forbidden":"yes"'*) verdict='"allowed":false,"status":{"message":"not in this house"}' ;;
            *) # [{"op":"add","path":"/metadata/labels","value":{"seen":"yes"}}]
                patch=W3sib3AiOiJhZGQiLCJwYXRoIjoiL21ldGFkYXRhL2xhYmVscyIsInZhbHVlIjp7InNlZW4iOiJ5ZXMifX1d
                verdict='"allowed":true,"patchType":"JSONPatch","patch":"'$patch'"' ;;
            esac
            answer='{"apiVersion":"admission.k8s.io/v1","kind":"AdmissionReview","response":{"uid":"'$uid'",'$verdict'}}'
            printf 'HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close\r\nContent-Length: %s\r\n\r\n%s' \
                ${#answer} "$answer" >&3
            ;;
        esac
    done
}
